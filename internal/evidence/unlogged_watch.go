package evidence

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

const (
	// The stream before may have ended between two searches. So the first ones of a stream also list the rows of the last
	// recentPeriod before it, up to recentRows in all tables. That bounds the cost after a snapshot or a recovery, when
	// all rows count as recent.
	recentPeriod = 15 * time.Minute
	recentRows   = 500_000
	// listerLifetime bounds how long a new index or privilege goes unnoticed.
	listerLifetime = time.Hour
)

// errStreamEnded means that the tally of a search has been replaced.
var errStreamEnded = errors.New("the stream has ended")

// UnloggedWatch finds the new rows that have reached a table without an insert in the log, as with sql_log_bin=0. It
// runs beside the engine, and reads no log. Each search of a table has these steps:
//
//  1. List the ids that the tally does not vouch for: those in its holes, above it, and in its recent spans with holes.
//  2. If the tally accounts for them all, stop. That is the usual end.
//  3. Wait until the stream has passed the log's end, so that no listed row is pending, and ask the tally again.
//  4. Confirm the result, and record it as a gap of those rows, which raises the alarm.
//
// A row is listed in two searches, because one that commits late can lie among rows that have been searched.
// See docs/development/adr/0038-unlogged-rows.md.
type UnloggedWatch struct {
	ids      *IDTables
	recorder *Recorder
	// publishing reports whether the stream is open and reads every table. A tenant that waits for a fix has rows that
	// the stream passes over, and has its own alarm.
	publishing func() bool
	waiting    atomic.Bool

	stream   int         // the tallyKeeper.stream to which the next two fields apply
	searched tally.Tally // what counts as searched when the stream begins
	tables   map[string]*watchedTable

	mu   sync.Mutex
	kept map[string][]int64 // see Suspect
}

// watchedTable is what the searches of one table remember.
type watchedTable struct {
	lister     *idLister // nil if the table is left out
	preparedAt time.Time

	// These are of the last two searches, the older one first. earlier is nil before the first.
	earlier []tally.IDs
	// highest has the table's highest ids if the tally may lack its older rows: one that is partial, or one of a filter,
	// which may have been changed. The rows above those were written while this stream was open.
	highest []int64
}

// NewUnloggedWatch returns a watch that records in r.
func NewUnloggedWatch(ids *IDTables, r *Recorder, publishing func() bool) *UnloggedWatch {
	return &UnloggedWatch{ids: ids, recorder: r, publishing: publishing, kept: map[string][]int64{}}
}

// Awaited reports whether a search is waiting for the stream's position. It is safe for concurrent use.
func (w *UnloggedWatch) Awaited() bool { return w.waiting.Load() }

// Suspect makes the next search include some older rows, which purging keeps as ReasonNeverRead. It is safe for
// concurrent use.
func (w *UnloggedWatch) Suspect(table string, ids []int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.kept[table]) < idPageSize {
		w.kept[table] = append(w.kept[table], ids...)
	}
}

// Search searches each table once. It waits for as long as the engine lags. An error only says why some table may have
// been left out, and changes nothing.
func (w *UnloggedWatch) Search(ctx context.Context, tables []*source.Table) error {
	now, stream := w.recorder.reading()
	if stream != w.stream || w.tables == nil {
		w.stream, w.tables = stream, map[string]*watchedTable{}
		w.searched = w.recorder.tally.atResume().WithoutRecent(recentPeriod, recentRows)
	}
	w.mu.Lock()
	kept := w.kept
	w.kept = map[string][]int64{}
	w.mu.Unlock()

	known := now.ledger.Unpublished().Tables // a recovery will examine all their rows
	var errs []error
	for _, t := range tables {
		name := t.String()
		if ctx.Err() != nil || !w.publishing() {
			break
		}
		if slices.Contains(known, name) {
			continue
		}
		err := w.searchTable(ctx, t, now, kept[name])
		if errors.Is(err, errStreamEnded) {
			return err
		}
		if err != nil && !errors.Is(err, errNoCertainty) {
			errs = append(errs, fmt.Errorf("%s: %w", name, err))
		}
	}
	maps.DeleteFunc(w.tables, func(name string, _ *watchedTable) bool { return now.ledger.Tables[name] == nil })
	return errors.Join(errs...)
}

// searchTable searches a table's new rows, and the spans of kept.
func (w *UnloggedWatch) searchTable(ctx context.Context, t *source.Table, now reading, kept []int64) (err error) {
	if now, err = w.advance(now); err != nil {
		return err
	}
	floor, ok := excludedUpTo(now.ledger, t.String())
	if !ok {
		return errNoCertainty
	}
	read, ok := now.tally.IDsOf(t, w.ids.Counted(t))
	if !ok {
		return errNoCertainty
	}
	watched, err := w.prepare(ctx, t)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil { // a migration may have changed the table
			watched.preparedAt = time.Time{}
		}
	}()
	l := watched.lister

	if watched.earlier == nil || !read.Continues(watched.earlier[1]) {
		began, ok := w.searched.IDsOf(t, l.columns)
		if !ok || !read.Continues(began) {
			began = read
		}
		watched.earlier, watched.highest = []tally.IDs{began, began}, nil
	}
	if l.filtered || read.IsPartial() {
		if watched.highest == nil {
			_, highest, err := l.list(ctx, allIDs, 1)
			if err == nil {
				watched.earlier, watched.highest = []tally.IDs{read, read}, []int64{highest, highest}
			}
			return err
		}
		floor = max(floor, watched.highest[0])
	}

	highest, err := w.run(ctx, &idSearch{Search: read.SearchSince(watched.earlier[0], floor), lister: l, from: read}, now)
	if err != nil {
		return err
	}
	w.recorder.cfg.Log.Debug("searched a table's new rows", zap.Stringer("table", t))
	watched.earlier = []tally.IDs{watched.earlier[1], read}
	if l.filtered { // the rows that are no events would be listed again and again
		watched.highest = []int64{watched.highest[1], max(watched.highest[1], highest)}
	}
	_, err = w.run(ctx, &idSearch{Search: read.SearchAround(kept, floor), lister: l, from: read}, now)
	return err
}

// prepare returns a table that has a lister.
func (w *UnloggedWatch) prepare(ctx context.Context, t *source.Table) (*watchedTable, error) {
	watched := w.tables[t.String()]
	if watched == nil {
		watched = &watchedTable{}
		w.tables[t.String()] = watched
	}
	if time.Since(watched.preparedAt) >= listerLifetime || (watched.lister != nil && watched.lister.table != t) {
		var err error
		if watched.lister, err = w.ids.lister(ctx, t); err != nil && !errors.Is(err, errNoCertainty) {
			return nil, err
		}
		watched.preparedAt = time.Now()
	}
	if watched.lister == nil {
		return nil, errNoCertainty
	}
	return watched, nil
}

// run takes the four steps. highest is that of idLister.list.
func (w *UnloggedWatch) run(ctx context.Context, s *idSearch, now reading) (highest int64, _ error) {
	listed, highest, err := s.lister.list(ctx, s.Ranges, maxListedIDs)
	if err != nil || len(listed) == 0 {
		return highest, err
	}

	if now, err = w.advance(now); err != nil {
		return highest, err
	}
	unread, err := s.unread(now, listed)
	if err != nil || len(unread) == 0 {
		return highest, err
	}
	past, err := w.readPast(ctx)
	if err != nil {
		return highest, err
	}
	if unread, err = s.unread(past, listed); err != nil || len(unread) == 0 {
		return highest, err
	}
	if unread, err = w.ids.confirm(ctx, s, past, w.readPast); err != nil || len(unread) == 0 {
		return highest, err
	}
	if !w.publishing() {
		return highest, errStreamEnded
	}
	return highest, w.recorder.recordUnlogged(w.stream, s.lister.table.String(), unread)
}

// advance moves a reading to the reader's last position. Its ledger stays, so it suffices only to clear rows.
func (w *UnloggedWatch) advance(r reading) (reading, error) {
	at, stream := w.recorder.tally.last()
	if stream != w.stream {
		return r, errStreamEnded
	}
	r.position, r.tally = at.pos, at.tally
	return r, nil
}

// readPast is a readFunc.
func (w *UnloggedWatch) readPast(ctx context.Context) (reading, error) {
	limited, cancel := context.WithTimeout(ctx, idPageTimeout)
	defer cancel()
	logEnd, err := w.ids.DB.LogEnd(limited)
	if err != nil {
		return reading{}, err
	}
	w.waiting.Store(true)
	defer w.waiting.Store(false)
	for {
		at, stream := w.recorder.tally.last()
		if stream != w.stream || !w.publishing() {
			return reading{}, errStreamEnded
		}
		passed, err := w.ids.DB.HasPassed(at.pos, logEnd)
		if err != nil {
			return reading{}, err
		}
		if passed {
			return w.recorder.readingAt(at), nil
		}
		if err := retry.Sleep(ctx, pollInterval); err != nil {
			return reading{}, err
		}
	}
}

package alteration

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/source"
)

const (
	// A check reads at most this many rows, bytes and tables.
	maxRows   = 1000
	maxBytes  = 4 << 20
	maxTables = 25
	// fewAltered is how many altered rows of a sample are taken for single cases, rather than the application's habit.
	fewAltered = 10

	// settleTime lets a commit become visible, and lets the stream deliver a new row that has an old id.
	settleTime = 500 * time.Millisecond
	// Checks are checkInterval apart, or restFactor times the duration of their queries. They go on for watchTime after
	// the last row.
	checkInterval = 5 * time.Second
	restFactor    = 100
	watchTime     = time.Minute
	checkTimeout  = 5 * time.Second
	// faultPause follows an error that needs an operator, such as a role without SELECT, which streaming does not need.
	faultPause = 10 * time.Minute
)

// Sampler compares the rows that were sent last with what the tables hold now. Run must have a goroutine of its own.
type Sampler struct {
	watcher *Watcher
	open    func(tables []string) (source.Lister, error)
	counted evidence.ColumnsFunc
	log     *zap.Logger
	wake    chan struct{}

	mu         sync.Mutex
	describer  describer
	fresh      []sample // since the last check began
	freshBytes int
	overflowed bool // some rows did not fit into fresh

	watched []sample // oldest first; only for Run
}

// sample is a row as it was sent.
type sample struct {
	table       string
	id, created string // created is the text of the creation time, if there is one
	content     evidence.Content
	size        int
}

type rowKey struct{ table, id string }

func (s sample) key() rowKey { return rowKey{s.table, s.id} }

// NewSampler returns a Sampler that reports to watcher. open returns a source that has only the given tables.
func NewSampler(watcher *Watcher, open func(tables []string) (source.Lister, error), counted evidence.ColumnsFunc, log *zap.Logger) *Sampler {
	s := &Sampler{watcher: watcher, open: open, counted: counted, log: log, wake: make(chan struct{}, 1)}
	s.describer = s.newDescriber()
	return s
}

// Sent samples rows that are being published. Once a check's share is full, it does no work for a row.
func (s *Sampler) Sent(rows []source.Row) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range rows {
		if len(s.fresh) == maxRows || s.freshBytes > maxBytes {
			s.overflowed = true
			return
		}
		row := &rows[i]
		if row.Tx.Loose || row.Table.Schema == "" { // it was just read from the table, or is a logical message
			continue
		}
		sent, ok := s.describer.describe(row)
		if !ok {
			continue
		}
		s.fresh = append(s.fresh, sent)
		s.freshBytes += sent.size
		if len(s.fresh) == 1 {
			select {
			case s.wake <- struct{}{}:
			default:
			}
		}
	}
}

// Run checks the samples until ctx ends. It does not connect while the connector is idle.
func (s *Sampler) Run(ctx context.Context) {
	var lastRow time.Time
	for {
		if len(s.watched) == 0 || time.Since(lastRow) > watchTime {
			select {
			case <-s.wake:
			case <-ctx.Done():
				return
			}
			_ = retry.Sleep(ctx, settleTime) // the check reports a cancellation
		}
		added, complete := s.takeFresh()
		if added {
			lastRow = time.Now()
		}

		changed, cost, err := s.findChanged(ctx)
		pause := max(checkInterval, restFactor*cost)
		if fault.As(err) != nil {
			pause = faultPause
		}
		if err != nil {
			s.log.Debug("cannot look for updated rows", zap.Error(err))
		}
		if len(changed) > 0 && retry.Sleep(ctx, settleTime) == nil {
			s.report(changed, complete)
		}
		if !complete || err != nil { // a row that was not sampled may take the id of one that was
			s.watched = nil
		}
		if retry.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// takeFresh moves the new samples to s.watched, where they replace those with the same id and then the oldest.
// complete means that every row since the last call was sampled.
func (s *Sampler) takeFresh() (added, complete bool) {
	s.mu.Lock()
	fresh, complete := s.fresh, !s.overflowed
	s.fresh, s.freshBytes, s.overflowed = nil, 0, false
	select {
	case <-s.wake:
	default:
	}
	s.mu.Unlock()

	var kept []sample
	seen := map[rowKey]bool{}
	tables := map[string]bool{}
	size := 0
	for _, sent := range slices.Backward(append(s.watched, fresh...)) {
		if len(kept) == maxRows || size > maxBytes {
			break
		}
		if seen[sent.key()] || (len(tables) == maxTables && !tables[sent.table]) {
			continue
		}
		seen[sent.key()] = true
		tables[sent.table] = true
		size += sent.size
		kept = append(kept, sent)
	}
	slices.Reverse(kept)
	s.watched = kept
	return len(fresh) > 0, complete
}

// findChanged returns the watched rows that have other values now. cost is the time that it took from when the first
// table was described. Connecting takes many round trips, but is no load on the tables.
func (s *Sampler) findChanged(ctx context.Context) (changed map[rowKey]bool, cost time.Duration, _ error) {
	if len(s.watched) == 0 {
		return nil, 0, nil
	}
	var describedAt time.Time
	columns := func(t *source.Table) (id, created string, err error) {
		describedAt = cmp.Or(describedAt, time.Now())
		return s.watcher.RowID(t)
	}
	listing := source.Listing{Columns: columns, Transient: true}
	samples := make(map[rowKey]sample, len(s.watched))
	tables := map[string]bool{}
	for _, sent := range s.watched {
		samples[sent.key()] = sent
		tables[sent.table] = true
		listing.IDs = append(listing.IDs, cmdline.EventID([]byte(sent.id)))
	}
	db, err := s.open(slices.Sorted(maps.Keys(tables)))
	if err != nil {
		return nil, 0, err
	}

	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	describer := s.newDescriber()
	changed = map[rowKey]bool{}
	err = db.List(ctx, listing, func(rows []source.Listed) error {
		for i := range rows {
			now, _ := describer.describe(&rows[i].Row)
			// A row with another creation time is a new one, whose insert the stream has yet to deliver.
			sent, ok := samples[now.key()]
			if ok && sent.created == now.created && sent.content.Differs(now.content) && !sent.content.Converted(now.content) {
				changed[now.key()] = true
			}
		}
		return nil
	})
	if !describedAt.IsZero() {
		cost = time.Since(describedAt)
	}
	return changed, cost, err
}

// report passes changed rows to the watcher and stops watching them. If the sample was not complete, more than a few
// stand for an unknown number of others.
func (s *Sampler) report(changed map[rowKey]bool, complete bool) {
	s.mu.Lock()
	for _, sent := range s.fresh { // the id was inserted again
		delete(changed, sent.key())
	}
	s.mu.Unlock()

	ids := map[string][][]byte{}
	for _, sent := range s.watched {
		if changed[sent.key()] {
			ids[sent.table] = append(ids[sent.table], []byte(sent.id))
		}
	}
	s.watched = slices.DeleteFunc(s.watched, func(sent sample) bool { return changed[sent.key()] })
	for table, altered := range ids {
		if !complete && len(altered) > fewAltered {
			altered = append(altered, nil)
		}
		s.watcher.Altered(table, altered)
	}
}

// describer turns rows into samples.
type describer struct {
	counted evidence.ColumnsFunc
	hasher  *evidence.Hasher
	layouts map[[2]string]layout // by schema and table name
}

// layout describes one version of a table.
type layout struct {
	table       *source.Table
	name        string
	id, created int // -1 if there is no such column
}

func (s *Sampler) newDescriber() describer {
	return describer{
		counted: s.counted,
		hasher:  evidence.NewHasher(s.watcher.Published),
		layouts: map[[2]string]layout{},
	}
}

// describe reports false if the row has no id.
func (d describer) describe(row *source.Row) (_ sample, ok bool) {
	t := row.Table
	name := [2]string{t.Schema, t.Name}
	l := d.layouts[name]
	if l.table != t {
		columns := d.counted(t)
		l = layout{table: t, name: t.String(), id: t.Column(columns.ID), created: t.Column(columns.Created)}
		d.layouts[name] = l
	}
	if l.id < 0 || len(row.Values[l.id].Data) == 0 {
		return sample{}, false
	}
	s := sample{table: l.name, id: string(row.Values[l.id].Data), content: d.hasher.Content(row), size: int(row.Size)}
	if l.created >= 0 {
		s.created = string(row.Values[l.created].Data)
	}
	return s, true
}

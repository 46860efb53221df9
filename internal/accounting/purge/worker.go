package purge

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// windowTime ends a window, so that one long scan does not hold up the other tables.
	windowTime = time.Second
	// announceInterval is how often the worker records that it is deleting rows; see Connector.Announce.
	announceInterval = time.Minute
	// quickSearch is how long a pass may count rows, or compare them with their records, without a long rest for it.
	quickSearch = time.Second
	// manyKept is how many rows of a window may stay although it counts as purged.
	manyKept = 100
)

// Hooks receive a Worker's measurements. All must be set.
type Hooks struct {
	Purged    func(table string, rows int)
	Kept      func(table string, rows Counts) // after each complete scan of a table
	Failed    func()
	Succeeded func()
}

// Worker purges continuously inside the running instance. It works in passes, each over one window of every table that
// is due. It shares no connection, lock or queue with the pipeline, and it only reads the checkpoints that the engine
// has saved. It uses its Session instead of Connector.Open.
type Worker struct {
	// IsTenant may be nil. A tenant that cannot be prepared for purging does not hold up the other tables.
	IsTenant func(table string) bool
	// NotePurged is evidence.Recorder.NotePurged. It may be nil.
	NotePurged func(table *source.Table, after, before *database.Candidate)
	// Suspect is evidence.UnloggedWatch.Suspect. It may be nil.
	Suspect  func(table string, ids []int64)
	Remember maintenance.RememberFunc // may be nil

	connector Connector
	age       time.Duration
	hooks     Hooks
	log       *zap.Logger

	session     *maintenance.Session
	described   []*maintenance.SharedTable // what the session has last returned
	tables      []*workerTable             // those of them that can be purged
	schedules   map[string]*schedule       // by table; they outlive its definition
	keeper      *keeper
	pacer       pacer
	announcedAt time.Time
	keptUpTo    map[string]*database.Candidate // by table; see notePurged
	warned      map[string]bool                // by table and message, or by the name or a key of an offer
}

// NewWorker returns a Worker that purges the rows older than age. It does not connect.
func NewWorker(c Connector, session *maintenance.Session, age time.Duration, hooks Hooks, log *zap.Logger) *Worker {
	w := &Worker{connector: c, session: session, age: age, hooks: hooks, log: log, warned: map[string]bool{}}
	w.keeper = &keeper{connector: c, tables: w.purgeable}
	return w
}

func (w *Worker) purgeable() (tables []*table) {
	for _, t := range w.tables {
		tables = append(tables, t.table)
	}
	return tables
}

// Run purges until ctx ends. It retries after every error. It may be called again after it has returned.
func (w *Worker) Run(ctx context.Context) {
	w.described, w.tables = nil, nil
	w.schedules = map[string]*schedule{}
	w.keptUpTo = map[string]*database.Candidate{}
	w.announcedAt = time.Time{}
	lastCause := "" // the cause that was last logged
	maintenance.Repeat(ctx, maintenance.Job{
		Session: w.session,
		Pass:    w.pass,
		Succeeded: func() {
			w.hooks.Succeeded()
			if lastCause != "" {
				w.log.Info("purging works again")
			}
			lastCause = ""
		},
		Failed: func(err error) { lastCause = w.reportFailure(err, lastCause) },
	})
}

// workerTable is a table with what only a Worker needs to know.
type workerTable struct {
	*table
	shared        *maintenance.SharedTable
	keyFollowsAge bool // see database.MaintainedTable
}

// window is the part of a scan that one pass handles.
type window struct {
	database.CandidatePage
	table *table
	scan  *scan
	began time.Time
	cost  time.Duration // of listing it
	// inAgeOrder means that the rows with lower keys in the tally are older, apart from a few.
	inAgeOrder bool
}

// pass handles one window of each table that is due, with one proof for all. It returns when the next pass is due.
func (w *Worker) pass(ctx context.Context) (next time.Time, err error) {
	windows, rows, err := w.list(ctx)
	if err != nil {
		return next, err
	}

	var proof Proof
	if rows > 0 {
		listed := make([]evidence.Candidates, len(windows))
		for i, win := range windows {
			listed[i] = evidence.Candidates{Table: win.table, Rows: win.Rows}
		}
		proof, err = w.connector.prove(ctx, listed...) // waits for as long as the connector is paused or lagging
		if err != nil {
			return next, err
		}
	}

	caughtUp := rows < maintenance.WindowRows && !slices.ContainsFunc(windows, func(win window) bool { return !win.Done })
	var searchTime time.Duration
	for _, window := range windows {
		took, err := w.purge(ctx, window, proof)
		if err != nil {
			return next, err
		}
		searchTime += took
	}

	// A proof may have to count the rows of a whole table, and a comparison may have to read whole topics. To spare the
	// servers, rest for a multiple of that time.
	var rest time.Duration
	if proof != nil {
		rest = shortRestFactor * (proof.CountTime() - quickSearch)
	}
	if caughtUp {
		rest = max(rest, shortRestFactor*(searchTime-quickSearch))
	}
	return w.nextPass(rest), nil
}

// nextPass returns when the next pass is due, which is no sooner than after rest.
func (w *Worker) nextPass(rest time.Duration) time.Time {
	next := time.Now().Add(maxTailInterval)
	for _, t := range w.tables {
		if due := w.schedules[t.name].earliest().due; due.Before(next) {
			next = due
		}
	}
	if rested := time.Now().Add(rest); rested.After(next) {
		next = rested
	}
	return next
}

// list reads a window of each table that is due, and returns their total number of rows. The windows share a budget of
// about maintenance.WindowRows. The tables that have waited longest come first, so those that it leaves out lead the
// next pass.
func (w *Worker) list(ctx context.Context) (windows []window, rows int, err error) {
	if err := w.prepareTables(ctx); err != nil {
		return nil, 0, err
	}
	byDueTime := func(a, b *workerTable) int {
		return w.schedules[a.name].earliest().due.Compare(w.schedules[b.name].earliest().due)
	}
	for _, t := range slices.SortedStableFunc(slices.Values(w.tables), byDueTime) {
		s := w.schedules[t.name].earliest()
		began := time.Now()
		if s.due.After(began) || rows >= maintenance.WindowRows {
			break
		}
		if err := w.reviewSkip(ctx, s); err != nil {
			return nil, 0, err
		}
		// Only a scan that stops at the first young row goes along an index on the creation time.
		q := database.CandidateQuery{OlderThan: w.age, StopAtYoung: s.isTail || !t.keyFollowsAge, After: s.after}
		limit := maintenance.WindowRows - rows
		if !t.keyFollowsAge || w.age == 0 { // notePurged needs the rows as they are listed, so they are not sorted
			limit = min(limit, maintenance.UndividedRows)
		}
		page, cost, err := readPaced(ctx, t.table, q, limit)
		if err != nil {
			if t.shared.IsOpen() && !errors.Is(err, database.ErrLockTimeout) {
				w.schedules[t.name].fail()
			}
			return nil, 0, err
		}
		windows = append(windows, window{CandidatePage: page, table: t.table, scan: s, began: began, cost: cost, inAgeOrder: t.keyFollowsAge || !hasIntegerIDs(page)})
		rows += len(page.Rows)
	}
	return windows, rows, nil
}

// hasIntegerIDs reports whether the tally counts some rows by their ids, rather than their creation times.
func hasIntegerIDs(page database.CandidatePage) bool {
	return len(page.Rows) > 0 && compare.NumberOf(page.Rows[0].ID) != compare.NoNumber
}

// reviewSkip makes a sweep that is about to begin skip the rows that wait for an operator, unless one has acted since.
func (w *Worker) reviewSkip(ctx context.Context, s *scan) error {
	if s.after != "" || s.skip.to == "" {
		return nil
	}
	if err := w.keeper.load(ctx); err != nil {
		return err
	}
	s.begin(w.keeper.losses.Decisions())
	return nil
}

// deletable returns those of some rows that may be deleted, and counts the others.
func (w *Worker) deletable(ctx context.Context, t *table, part []database.Candidate, proof Proof) ([]database.Candidate, Counts, error) {
	if err := proof.CheckMapping(t.Table()); err != nil {
		return nil, nil, err
	}
	rows, kept := make([]database.Candidate, 0, len(part)), Counts{}
	var suspects suspectedIDs
	for i := range part {
		if reason := reasonToKeep(proof.VerdictFor(t.Table(), &part[i]), &part[i]); reason != "" {
			kept[reason]++
			suspects.note(reason, &part[i])
		} else {
			rows = append(rows, part[i])
		}
	}
	if len(suspects) > 0 && w.Suspect != nil {
		w.Suspect(t.name, suspects)
	}
	objections, err := w.keeper.objections(ctx, proof, t, rows)
	if err != nil {
		return nil, nil, err
	}
	var updated [][]byte
	for i, objection := range objections {
		if objection.Updated {
			updated = append(updated, rows[i].ID)
		}
	}
	rows = t.sift(rows, objections, Boundary{}, kept)
	if len(updated) > 0 && w.Remember != nil {
		// The session's definition of the table may be minutes old. If the payload's type has changed since, rows look updated.
		if err := w.requireCurrent(ctx, t); err != nil {
			return nil, nil, err
		}
		w.Remember(t.name, updated)
	}
	if len(kept) > 0 {
		w.warn(t, kept, proof)
	}
	return rows, kept, nil
}

// requireCurrent fails unless the table still has the same columns.
func (w *Worker) requireCurrent(ctx context.Context, t *table) error {
	w.session.Expire()
	tables, err := w.session.Tables(ctx)
	if err != nil {
		return err
	}
	for _, current := range tables {
		if current.Name == t.name && slices.Equal(current.Table().Columns, t.Table().Columns) {
			return nil
		}
	}
	return errors.New("the table's definition has changed")
}

// purge deletes the rows of a window that may go, and advances its scan. proof may be nil if the window is empty.
// searchTime is how long it took to find those rows. It overwrites the rows of the window.
func (w *Worker) purge(ctx context.Context, win window, proof Proof) (searchTime time.Duration, _ error) {
	t, kept := win.table, Counts{}
	var lastDeleted, lastKept *database.Candidate
	if len(win.Rows) > 0 { // in case all that stay were locked
		lastKept = new(win.Rows[0])
	}
	for part := range maintenance.Parts(t, win.Rows) {
		began := time.Now()
		rows, keptOfPart, err := w.deletable(ctx, t, part, proof)
		if err != nil {
			return 0, err
		}
		searchTime += time.Since(began)
		kept.Add(keptOfPart)
		if err := w.delete(ctx, t, rows, kept); err != nil {
			return 0, err
		}
		lastKept = cmp.Or(lastNotAmong(part, rows), lastKept)
		if len(rows) > 0 {
			lastDeleted = new(rows[len(rows)-1])
		}
		clear(part) // or the garbage collector would go on following their pointers
	}

	w.notePurged(win, lastDeleted, lastKept, kept)
	win.scan.noteWaiting(win, kept, w.keeper.losses.Decisions)
	if total := w.schedules[t.name].advance(win, kept); total != nil {
		w.hooks.Kept(t.name, total)
		w.log.Debug("scanned the old rows", zap.String("table", t.name), zap.Int64("kept", total.Total()))
	}
	return searchTime, nil
}

// delete deletes rows in batches, and counts those that stay in kept.
func (w *Worker) delete(ctx context.Context, t *table, rows []database.Candidate, kept Counts) error {
	for batch := range slices.Chunk(rows, DefaultBatchSize) {
		if err := w.announceIfDue(ctx); err != nil {
			return err
		}
		deleted, err := t.deleteRows(ctx, batch, kept)
		if err != nil {
			return err
		}
		w.hooks.Purged(t.name, deleted)
	}
	return nil
}

// lastNotAmong returns a copy of the last of all rows that is not among some of them, which are in the same order, or nil.
func lastNotAmong(all, some []database.Candidate) *database.Candidate {
	for i := 1; i <= len(all); i++ {
		if row := &all[len(all)-i]; i > len(some) || some[len(some)-i].Key != row.Key {
			return new(*row)
		}
	}
	return nil
}

// notePurged reports how far the tail has come, which has just deleted rows. If many rows stay, or one that was never
// read, it reports only what follows them, because the tally must go on accounting for those. lastDeleted may be nil.
func (w *Worker) notePurged(win window, lastDeleted, lastKept *database.Candidate, kept Counts) {
	if !win.scan.isTail || len(win.Rows) == 0 || w.NotePurged == nil {
		return
	}
	name := win.table.name
	if kept[Reason(evidence.ReasonNeverRead)] > 0 || kept.Total() > manyKept {
		w.keptUpTo[name] = lastKept
	}
	if lastDeleted != nil && win.inAgeOrder {
		w.NotePurged(win.table.Table(), w.keptUpTo[name], lastDeleted)
	}
}

// announceIfDue records that outboxd is deleting rows, at most once per announceInterval. Without that record, a
// recovery would conclude from the missing rows that the application deletes them.
func (w *Worker) announceIfDue(ctx context.Context) error {
	if time.Since(w.announcedAt) < announceInterval {
		return nil
	}
	// Without a cutoff, a recovery reads the age of the purged rows from OUTBOXD_PURGE_AFTER.
	if err := w.connector.Announce(ctx, time.Time{}); err != nil {
		return err
	}
	w.announcedAt = time.Now()
	return nil
}

// prepareTables sets w.tables, unless the session has the same definitions as before.
func (w *Worker) prepareTables(ctx context.Context) error {
	described, err := w.session.Tables(ctx)
	if err != nil || slices.Equal(described, w.described) {
		return err
	}

	var tables []*workerTable
	cause := "" // of the failure that was last logged
	for _, m := range described {
		t := newTable(m, w.pacer.turn)
		t.rowsPerRead = pacedRead
		err := t.prepare(ctx, w.age, "")
		if fault.As(err) != nil && w.isTenant(m.Name) { // it is tried again with the next definitions
			cause = w.reportFailure(err, cause)
			continue
		}
		if err != nil {
			return err
		}
		w.warnOfUndated(t)
		if w.schedules[t.name] == nil {
			w.schedules[t.name] = newSchedule(w.age)
		}
		tables = append(tables, &workerTable{table: t, shared: m, keyFollowsAge: m.KeyFollowsAge()})
	}
	w.described = described
	w.tables = tables
	return nil
}

func (w *Worker) isTenant(table string) bool { return w.IsTenant != nil && w.IsTenant(table) }

// reportFailure counts err, logs it unless its cause is the previous one, and returns its cause.
func (w *Worker) reportFailure(err error, previous string) (cause string) {
	w.hooks.Failed()
	cause = fault.CodeUnexpected
	fix := fault.Do("If the database or a broker is unreachable, purging continues when it is back.")
	if f := fault.As(err); f != nil {
		cause = f.Code
		fix = f.Fix.Advice()
	}
	if cause != previous {
		w.log.Error("cannot purge delivered rows; they are kept, and publishing is not affected",
			zap.Error(err), zap.Stringer("fix", fix))
	}
	return cause
}

// warn logs, once for each table, the reasons to keep rows that need an operator.
func (w *Worker) warn(t *table, kept Counts, proof Proof) {
	table := t.name
	once := func(text string, field zap.Field) {
		if key := table + text; !w.warned[key] {
			w.warned[key] = true
			w.log.Warn(text, zap.String("table", table), field)
		}
	}
	if obstacle := proof.Obstacle(table); obstacle != "" {
		once("no row can be purged", zap.String("reason", obstacle))
	}
	var waiver fault.Advice
	if command := w.connector.waiverCommand(t, w.age); command != "" {
		waiver = fault.Run(WaiverText, command)
	}
	needsNoWarning := map[Reason]bool{Reason(evidence.ReasonAltered): t.alteredOnPurpose, Missing: len(t.keptFor) > 0}
	w.warnOfOffers(t, proof)
	for _, reason := range []Reason{Reason(evidence.ReasonAltered), Missing, Unverified} {
		if kept[reason] > 0 && !needsNoWarning[reason] {
			once("some rows are not purged, because "+keptWarnings[reason], zap.Stringer("fix", fault.Join(keptFixes[reason], waiver)))
		}
	}
}

// warnOfOffers logs one line for each earlier place and each loss, however many tables have rows of it.
func (w *Worker) warnOfOffers(t *table, proof Proof) {
	defer clear(t.keptFor)
	maps.DeleteFunc(t.keptFor, func(key string, _ bool) bool { return w.warned[key] })
	if len(t.keptFor) == 0 {
		return
	}
	maps.Copy(w.warned, t.keptFor)
	for _, o := range evidence.OffersFor(proof.Offers(&w.keeper.losses), t.keptFor) {
		reason := Earlier
		if o.Missing {
			reason = Missing
		}
		if !w.warned[o.Name] {
			w.warned[o.Name] = true
			w.log.Warn("some rows are not purged, because "+keptWarnings[reason], zap.String("table", t.name),
				zap.Stringer("fix", evidence.Advise([]evidence.Offer{o}, " --older-than "+w.age.String())))
		}
	}
}

var keptWarnings = map[Reason]string{
	Reason(evidence.ReasonAltered): "Kafka does not have them as they are now",
	Missing:                        "Kafka has no record with their payloads",
	Earlier:                        "they were published before a move, and have no record here",
	Unverified:                     "the checkpoint does not say whether they were published",
}

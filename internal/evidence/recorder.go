package evidence

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// tableQueryTimeout limits a query of the tables' rows, during which publishing may have to wait.
	tableQueryTimeout = time.Minute
	// sealRetryInterval keeps a table whose rows cannot be determined from being scanned at every reconnect.
	sealRetryInterval = 10 * time.Minute
)

// RecorderConfig configures a Recorder. Only Log is required.
type RecorderConfig struct {
	Positions database.Positions // of the engine's source
	Tables    *Tables
	// Counted names the columns by which rows are counted. If it is nil, no tally is saved.
	Counted ColumnsFunc
	// Mappings returns each table's id column and whether its rows are filtered, once the lease is held.
	Mappings func() map[string]Mapping
	// Validated returns the tables of Mappings, and Today says how they are published. If it is nil, that is not recorded.
	Validated func() []*source.Table
	Today     Today
	Store     checkpoint.Store // only for its size limit
	Log       *zap.Logger
	// Recovering is set for the engine of a recovery. It is repairing the known losses, so it does not log them.
	Recovering bool
	// BreaksSaved, if not nil, is called when the breaks of Ledger may have changed. It must not block.
	BreaksSaved func()
}

// Recorder holds the State of a running engine, and writes it to each checkpoint. A row that precedes the saved
// position has not always been published: an operator may have skipped it, for example. Commands such as purge and
// recover must know that.
//
// The order of calls matters. To skip row 7, the caller first applies the fact Skipped, and only then moves the
// position past that row, or removes the row from the parked entries. To save, it first determines the checkpoint's
// position and parked entries, and then calls SaveTo. So every checkpoint that is past row 7 also excludes it. An
// exclusion may be saved earlier than necessary, which only keeps a row from being proven delivered.
//
// It is safe for concurrent use, but the methods that take a context must not run concurrently with each other.
type Recorder struct {
	cfg     RecorderConfig
	tally   tallyKeeper
	columns ColumnMemory
	today   todaysSettings // only for Resume and Count, which do not run concurrently

	// baseline is the latest background count of the rows that predate the tally, or nil. It needs no lock, because the
	// engine sets it only while no stream is being read.
	baseline *baselineCount

	// unpublished has the known losses: the tables in which the ledger shows rows that the log never had. It is atomic
	// so that the status can read it without mu.
	unpublished atomic.Pointer[Unpublished]

	alteredSinceCount atomic.Bool
	// insideTx means that the last row that was read or delivered is not the end of its transaction.
	insideTx atomic.Bool

	mu sync.Mutex
	// state has the ledger and the offsets. Of its tally only LeftOut is kept current, the number of each table's left-out rows.
	// The other counts vary with the position, so r.tally has those.
	state         *State
	encodedLedger string // state.ledger as a checkpoint stores it
	encodingStale bool   // state.ledger has changed since encodedLedger was made

	// The source hands over each report only once, so it is kept here until a checkpoint with it has been saved.
	unsavedReports []database.TableStart
	reportCount    int // the number ever taken; it shows whether one arrived while mu was not held

	parkedAdvice fault.Advice // ParkedBeforeMove of the checkpoint that was loaded

	unsavedAltered ledger.Ledger // what Alter has recorded since the last save
	requestSave    func()        // nil until Attach is called

	savedOffsets  string        // of the last checkpoint that was saved or loaded
	breaksUnsaved bool          // state has other breaks than that checkpoint
	newBreaks     []*topicBreak // those that were noticed since

	releasesRecovered bool // see ReleasingRecovered

	// These summarize encodedLedger.
	anyGap         bool
	anyUnsealedGap bool

	// These pace NarrowGaps.
	nextCensus   time.Time // no gap is narrowed before this
	censusErrors int       // in a row

	// These describe the last attempt of Seal.
	sealTriedAt    time.Time
	unsealedTables []string // the tables that it left unsealed
	sealIsHopeless bool     // none of those is configured, so another attempt would fail too
}

// NewRecorder returns a Recorder with the zero State.
func NewRecorder(cfg RecorderConfig) *Recorder {
	columns := cmp.Or[ColumnMemory](cfg.Today.Columns, noMemory{})
	return &Recorder{cfg: cfg, tally: tallyKeeper{columns: cfg.Counted}, columns: columns, state: &State{}}
}

// Close ends the work in the background.
func (r *Recorder) Close() { r.baseline.stop() }

// Reset empties the state for a first start. It discards the reports of an attempt that did not finish.
func (r *Recorder) Reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeReportsLocked()
	r.columns.Clear()
	r.state = &State{}
	r.encodedLedger = ""
	r.encodingStale = false
	r.unsavedReports = nil
	r.unsavedAltered = ledger.Ledger{}
	r.savedOffsets, r.breaksUnsaved, r.newBreaks = "", false, nil
	r.summarizeLedgerLocked()
	r.tally.reset("", tally.Tally{})
}

// Begin records the first position of a connector, before which it has read nothing.
func (r *Recorder) Begin(pos source.Position) { r.tally.reset(pos, tally.Tally{}) }

// Load replaces the state with that of a checkpoint. Unsaved skips are forgotten, because their events are read again.
// ownSave means that no other process has saved since this one did.
func (r *Recorder) Load(c checkpoint.Checkpoint, ownSave bool) {
	r.columns.Recall(c)
	state, err := Load(c)
	if err != nil {
		r.cfg.Log.Warn("discarding the checkpoint's ledger, which a later version may have saved; publishing is not affected, but existing rows can no longer be proven delivered", zap.Error(err))
		c.Ledger = "" // state is usable despite the error, and has an empty ledger too
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeReportsLocked()
	if !r.cfg.Recovering { // the last recovery may have ended early, or an operator may have replaced its position
		state.offsets.order.Ahead = false
		state.offsets.order.closeStretches()
	}
	r.state = state
	r.parkedAdvice = ParkedBeforeMove(c.Parked)
	r.insideTx.Store(c.Done != checkpoint.Done{})
	r.encodedLedger = c.Ledger
	r.encodingStale = len(r.unsavedReports)+len(r.unsavedAltered.Tables) > 0
	r.state.ledger.MergeAltered(&r.unsavedAltered)
	r.summarizeLedgerLocked()
	r.tally.reset(c.Position, state.tally)
	r.reapplyReportsLocked(ownSave)
	r.savedOffsets = c.Offsets
	r.reapplyBreaksLocked()
}

// reapplyReportsLocked adds the unsaved reports to a ledger that was just loaded. The source will not repeat them.
//
// A table's first report adds its exclusions, and also sets Recorded, which claims that the ledger accounts for all of
// the table's earlier rows. That claim holds only after this process's own save. Say that its report left out the rows
// 1 to 100. Another process may since have begun to publish the table again, and left out the rows up to 150.
func (r *Recorder) reapplyReportsLocked(ownSave bool) {
	for _, report := range r.unsavedReports {
		table := r.state.ledger.EnsureTable(report.Table)
		wasRecorded := table.Recorded
		r.state.ledger.Start(report)
		if !ownSave {
			table.Recorded = wasRecorded
		}
	}
	if !ownSave {
		r.unsavedReports = nil
	}
}

// Resume continues from a position at which a stream has been opened. The tables or the settings may have changed while
// none was open, so it brings the ledger up to date. It may read the tables, and the caller must save the result before
// any row is read.
//
// With addMissingTables, each table that the ledger does not account for is added to it. anyParked says whether an
// event waits in the dead-letter topic; see recordMappings.
func (r *Recorder) Resume(ctx context.Context, at source.Position, addMissingTables, anyParked bool) {
	r.tally.resume(at)
	if addMissingTables {
		r.addMissingTables(ctx, at)
	}
	r.recordMappings(anyParked)
	r.recordSettings(ctx)
	r.reviewAltered()

	// NarrowGaps seals only gaps, and does so precisely: it limits them to the rows that the tally has not counted.
	// Seal then takes the exclusions that are left, of any kind, and limits them to all the rows that exist now.
	r.NarrowGaps(ctx)
	r.Seal(ctx)
	r.findWitnesses(ctx)
}

// addMissingTables adds each table that the ledger does not account for, as after an upgrade from 0.1.0. It omits a
// table that the position does not cover, because that is still being added or its snapshot is unfinished.
func (r *Recorder) addMissingTables(ctx context.Context, at source.Position) {
	if r.cfg.Positions == nil || r.recordsAllTables() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, tableQueryTimeout)
	defer cancel()
	tables, err := r.cfg.Positions.CoveredTables(ctx, at)
	if err != nil {
		r.cfg.Log.Warn("cannot start the ledger of the tables that have none; their rows are neither purged nor marked until the next reconnect", zap.Error(err))
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeReportsLocked()
	for _, name := range tables {
		if !r.state.ledger.EnsureTable(name).Recorded {
			r.state.ledger.Start(database.TableStart{Table: name, Unknown: true}) // excludes the existing rows
			r.encodingStale = true
			r.cfg.Log.Info("starting the table's ledger; its existing rows are older than the ledger and count as unverified", zap.String("table", name))
		}
	}
}

// recordsAllTables reports whether the ledger accounts for each table that the source has validated, which saves asking
// the server for them. Should that overlook a table, its rows only stay unverified.
func (r *Recorder) recordsAllTables() bool {
	if r.cfg.Mappings == nil {
		return false
	}
	tables := r.cfg.Mappings()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeReportsLocked()
	for name := range tables {
		if !r.state.Recorded(name) {
			return false
		}
	}
	return len(tables) > 0
}

// recordMappings records each table's Mapping: which column identifies a row, and whether a row filter is in use. A
// change can exclude the existing rows. For example, the rows that a removed filter omitted would now look delivered.
// So would the row of a parked event after a change of the id column, which is why anyParked matters: that event is
// known only by its old id. The ledger must be saved before any row is read with these settings.
func (r *Recorder) recordMappings(anyParked bool) {
	if r.cfg.Mappings == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeReportsLocked()
	r.encodingStale = true
	excluded := r.state.ledger.Remap(r.cfg.Mappings(), anyParked)
	if len(excluded) > 0 {
		r.cfg.Log.Warn("the row filter was removed or the row id column changed, so the existing rows can no longer be proven delivered and are neither purged nor marked; publishing is not affected",
			zap.Strings("tables", excluded))
	}
}

// findWitnesses finds a witness for each table that has left-out rows.
//
// Left-out rows are known by their ids, which an emptied table could use again. If the rows 1 to 100 were left out, the
// witness is row 100. While it exists unchanged, the table has not been emptied, so row 50 is still a left-out one.
func (r *Recorder) findWitnesses(ctx context.Context) {
	if r.cfg.Tables == nil {
		return
	}
	r.mu.Lock()
	highest := r.state.ledger.HighestLeftOut()
	maps.DeleteFunc(highest, func(name string, _ int64) bool {
		return r.state.tally.LeftOut[name].Witness != tally.Witness{} // it was already sought
	})
	r.mu.Unlock()

	for names := range slices.Chunk(slices.Sorted(maps.Keys(highest)), witnessTables) {
		if err := r.baseline.wait(ctx); err != nil {
			return
		}
		ids := map[string]int64{}
		for _, name := range names {
			ids[name] = highest[name]
		}
		limited, cancel := context.WithTimeout(ctx, witnessTimeout)
		found, err := r.cfg.Tables.witnesses(limited, ids)
		cancel()
		if err != nil {
			r.cfg.Log.Debug("cannot read a row that was left out", zap.Strings("tables", names), zap.Error(err))
			continue
		}
		r.mu.Lock()
		for name, id := range ids {
			rows := r.state.tally.LeftOut[name]
			rows.Witness = found[name]
			rows.Witness.ID = id // also if the row is gone, so that it is not looked for again
			r.state.tally.LeftOut = tally.SetLeftOut(r.state.tally.LeftOut, name, rows)
		}
		r.mu.Unlock()
	}
}

// SaveTo writes the state to a checkpoint whose position and parked entries are already determined.
func (r *Recorder) SaveTo(c *checkpoint.Checkpoint) {
	r.mu.Lock()
	r.updateLedgerLocked()
	c.Ledger = r.encodedLedger
	c.Offsets = r.state.offsets.encode(r.cfg.Store) // they may be ahead of the position, but never behind it
	leftOut := r.state.tally.LeftOut
	r.mu.Unlock()

	c.Columns = r.columns.Stored()
	c.Tally = ""
	if r.cfg.Counted != nil {
		read := r.tally.at(c.Position)
		read.LeftOut = leftOut
		c.Tally = encodeTally(read, c, r.cfg.Store)
	}
}

// IsCurrent reports whether no fact has been applied since SaveTo wrote to c.
func (r *Recorder) IsCurrent(c checkpoint.Checkpoint) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.updateLedgerLocked()
	return c.Ledger == r.encodedLedger && r.hasBreaksLocked(c)
}

// Saved notes that c is stored. If c has the current ledger, it has all the reports that were unsaved.
func (r *Recorder) Saved(c checkpoint.Checkpoint) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.encodingStale && c.Ledger == r.encodedLedger {
		r.unsavedReports = nil
		r.unsavedAltered = ledger.Ledger{}
	}
	r.noteSavedOffsetsLocked(c)
	r.tally.forgetBefore(c.Position)
}

// Apply makes facts part of the next checkpoint.
func (r *Recorder) Apply(facts ...Fact) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeReportsLocked()
	r.state.Apply(facts...)
	r.encodingStale = true
}

// Count adds rows that were read to the tally. pos is the position after them, or "" inside a transaction. Call it
// before pos is handed to the pipeline's tracker, after which pos may be saved at any time. If a migration has changed
// the payload's type, it may read the tables.
func (r *Recorder) Count(ctx context.Context, rows []source.Row, pos source.Position) {
	if r.cfg.Counted == nil {
		return
	}
	// A table may have been emptied during a gap. Only a witness from before the gap shows that, so it must be kept.
	r.mu.Lock()
	r.updateLedgerLocked() // updates anyGap
	holdWitness := r.anyGap
	switch order := &r.state.offsets.order; {
	case order.Ahead: // the tally has them already; see PublishedAhead
		rows = nil
	case r.cfg.Recovering && len(rows) > 0 && !rows[0].Tx.Loose && !order.WithLog:
		order.closeStretches() // the log has a stream of its own, so the rows from the tables are acknowledged (I4)
	}
	r.mu.Unlock()
	for n := r.untilNewVersion(rows); n < len(rows); n = r.untilNewVersion(rows) {
		r.tally.count(rows[:n], "", holdWitness)
		rows = rows[n:]
		r.recordVersion(ctx, rows[0].Table)
	}
	r.tally.count(rows, pos, holdWitness)
	if len(rows) > 0 {
		r.insideTx.Store(pos == "")
	}
	if r.alteredSinceCount.Load() { // only now does the tally have the rows that were inserted with the updated ones
		r.reviewAltered()
	}
}

// Jump records that no row was read between two positions.
func (r *Recorder) Jump(from, to source.Position) { r.tally.jump(from, to) }

// Forget withdraws the tally's evidence that the rows read so far were published. Call it before applying the Gap fact
// that records the reason.
func (r *Recorder) Forget() { r.tally.makePartial() }

// ForgetTables removes the tables that are gone at a position. Tenants come and go, so the state would otherwise grow
// forever. No stream may be open. If the next stream starts such a table, the source reports it again.
func (r *Recorder) ForgetTables(at source.Position, gone func(table string) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeReportsLocked()
	r.columns.Forget(gone)
	for name := range r.state.ledger.Tables {
		if gone(name) {
			delete(r.state.ledger.Tables, name)
			delete(r.unsavedAltered.Tables, name)
			r.encodingStale = true
		}
	}
	r.unsavedReports = slices.DeleteFunc(r.unsavedReports, func(report database.TableStart) bool { return gone(report.Table) })
	leftOut := maps.Clone(r.state.tally.LeftOut)
	maps.DeleteFunc(leftOut, func(table string, _ tally.LeftOut) bool { return gone(table) })
	r.state.tally.LeftOut = leftOut
	r.tally.forgetTables(at, gone)
}

// Alter records that an update has changed a published column in rows of a table, and asks for a save. A nil id stands
// for any of the table's rows. Unlike a Fact, this outlasts Load until it is saved, because it may not be found again.
func (r *Recorder) Alter(table string, ids [][]byte) {
	r.mu.Lock()
	r.state.ledger.Alter(table, ids)
	r.unsavedAltered.Alter(table, ids)
	r.alteredSinceCount.Store(true)
	r.encodingStale = true
	requestSave := r.requestSave
	r.mu.Unlock()
	if requestSave != nil {
		requestSave()
	}
}

// NotePurged says that purging has deleted a table's rows between two others, apart from a few, so that the tally needs
// no detail there. If after is nil, they begin with the table's first row.
func (r *Recorder) NotePurged(table *source.Table, after, before *database.Candidate) {
	r.tally.mergePurged(table, after, before)
}

// reviewAltered ends the doubt about too many altered rows at the last row that was read. If updates are intended, it
// forgets the altered rows instead.
//
// Inside a transaction it waits for the end, because a new stream's tally lacks the rows that were delivered before.
func (r *Recorder) reviewAltered() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.alteredSinceCount.Store(false)
	switch {
	case r.cfg.Today.UpdatesIntended:
		for _, t := range r.state.ledger.Tables {
			t.Altered = source.RowSet{}
		}
		r.encodingStale = true
	case r.insideTx.Load():
		r.alteredSinceCount.Store(true)
	case r.state.ledger.BoundAltered(r.tally.readSoFar):
		r.encodingStale = true
	}
}

// Attach is called for each new stream, before its reader starts. The Recorder then calls requestSave, from any
// goroutine, when the state has changed although the position has not. It may wait briefly for a baseline; see
// countBaseline.
func (r *Recorder) Attach(ctx context.Context, requestSave func()) {
	r.countBaseline(ctx, requestSave)
	r.mu.Lock()
	r.requestSave = requestSave
	unsaved := len(r.unsavedAltered.Tables) > 0 || r.breaksUnsaved
	r.mu.Unlock()
	if unsaved {
		requestSave()
	}
}

// Ledger returns a State with a copy of the ledger, and without a tally. It has only the breaks that are saved, because
// the command that gives one up must find it in the store.
func (r *Recorder) Ledger() *State {
	r.mu.Lock()
	encoded := checkpoint.Checkpoint{Ledger: r.encodedLedger, Offsets: r.savedOffsets}
	r.mu.Unlock()
	state, _ := Load(encoded) // this version has written or read it
	return state
}

// Unpublished returns the ledger's known losses. It does not block.
func (r *Recorder) Unpublished() Unpublished {
	if u := r.unpublished.Load(); u != nil {
		return *u
	}
	return Unpublished{}
}

// takeReportsLocked applies what the source has reported since the last call.
func (r *Recorder) takeReportsLocked() {
	if r.cfg.Positions == nil {
		return
	}
	for _, report := range r.cfg.Positions.TakeStarts() {
		r.state.Apply(Started(report))
		r.unsavedReports = append(r.unsavedReports, report)
		r.reportCount++
		r.encodingStale = true
	}
}

// updateLedgerLocked adds the source's new reports to the ledger, and encodes the ledger again if it has changed.
func (r *Recorder) updateLedgerLocked() {
	r.takeReportsLocked()
	if r.encodingStale {
		if r.cfg.Mappings != nil {
			r.state.ledger.FillMappings(r.cfg.Mappings())
		}
		r.encodeLedgerLocked()
	}
}

// encodeLedgerLocked encodes and summarizes the ledger. To fit the store's size limit, it may change an exclusion to
// cover more rows.
func (r *Recorder) encodeLedgerLocked() {
	r.encodedLedger = r.state.ledger.EncodeFor(r.cfg.Store)
	r.encodingStale = false
	r.summarizeLedgerLocked()
}

// summarizeLedgerLocked updates the fields that are derived from the ledger, and logs a known loss when it appears.
func (r *Recorder) summarizeLedgerLocked() {
	r.anyGap = r.state.HasGaps(r.state.Tables())
	r.anyUnsealedGap = r.state.ledger.HasUnsealedGaps()
	before := r.Unpublished()
	now := r.state.ledger.Unpublished()
	r.unpublished.Store(&now)
	if !r.cfg.Recovering {
		r.logNewLosses(before, now)
	}
}

// logNewLosses logs each list of tables with unpublished rows that has changed, unless it is empty now.
func (r *Recorder) logNewLosses(before, now Unpublished) {
	if len(now.Tables) > 0 && !slices.Equal(now.Tables, before.Tables) {
		r.cfg.Log.Error("not ready: rows reached a table without passing through the log; they are not published, purged or marked",
			zap.Strings("tables", now.Tables),
			zap.Stringer("fix", cmdline.UnloggedFix()))
	}
	if len(now.Children) > 0 && !slices.Equal(now.Children, before.Children) {
		r.cfg.Log.Error("not ready: rows in a child table or foreign partition are not published",
			zap.Strings("tables", now.Children),
			zap.String("fix", "Do not delete the rows. Follow the fix that `outboxd check` prints."))
	}
}

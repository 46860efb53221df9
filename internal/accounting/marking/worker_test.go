package marking

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/evidence/evidencetest"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

var outbox = &source.Table{Schema: "public", Name: "outbox"}

type fakeRow struct {
	marked, locked, invisible, invalid bool
	doubt                              string
}

// rig is a worker with a fake database, whose row with id n is rows[n]. It runs in a synctest bubble.
type rig struct {
	sourcetest.PlainTable // the methods that marking does not call
	sourcetest.Empty

	t        *testing.T
	worker   *Worker
	logs     *observer.ObservedLogs
	released chan struct{}
	done     sync.WaitGroup

	mu                           sync.Mutex
	rows                         []fakeRow
	facts                        []evidence.Fact
	inSnapshot                   bool
	openErr, markerErr, markErr  error
	statements, sessions, logins int
	rowsRead, rowsMarkedAsListed int
	disconnected                 bool               // the server has closed the open session
	changes                      func(row int) bool // called under mu; reports that a row has changed since a sweep listed it
}

func withRig(t *testing.T, test func(t *testing.T, r *rig)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.InfoLevel)
		r := &rig{t: t, logs: logs}
		r.facts = []evidence.Fact{evidence.Started{Table: outbox.String()}}
		r.worker = New(Config{Session: maintenance.NewSession(r.open), Mapped: func(*source.Table) ([]string, error) { return nil, nil }, Log: zap.New(core)})
		test(t, r)
		if r.released != nil {
			r.release()
		}
		r.worker.cfg.Session.Close()
		if r.sessions != 0 {
			t.Errorf("%d sessions are still open", r.sessions)
		}
	})
}

func (r *rig) set(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}

func (r *rig) open(context.Context) (_ database.Maintenance, err error) {
	r.set(func() {
		if r.statements, err = r.statements+1, r.openErr; err == nil {
			r.sessions++
			r.logins++
			r.disconnected = false
		}
	})
	return r, err
}

func (r *rig) Close()                             { r.set(func() { r.sessions-- }) }
func (r *rig) Tables() []database.MaintainedTable { return []database.MaintainedTable{r} }
func (r *rig) Table() *source.Table               { return outbox }

var errDisconnected = errors.New("connection reset")

func (r *rig) Survives(err error) bool { return !errors.Is(err, errDisconnected) }

func (r *rig) Reopen(context.Context) (_ database.Maintenance, err error) {
	r.set(func() { err = r.openErr })
	return r, err
}

func (r *rig) Marker(context.Context, string, []string) (_ database.Marker, err error) {
	r.set(func() { err = r.markerErr })
	return fakeMarker{r: r}, err
}

func (r *rig) Candidates(_ context.Context, q database.CandidateQuery) (page database.CandidatePage, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.statements++
	first, _ := strconv.Atoi(q.After)
	end := min(first+q.Limit, len(r.rows))
	for i := first; i < end; i++ {
		if row := r.rows[i]; !row.marked && !row.invisible {
			page.Rows = append(page.Rows, database.Candidate{ID: fmt.Append(nil, i), Key: strconv.Itoa(i), Doubt: row.doubt})
		}
	}
	page.Next, page.Done = strconv.Itoa(end), end == len(r.rows)
	return page, nil
}

func (r *rig) ReadRows(_ context.Context, rows []database.Candidate, _ []string, visit func(int, *source.Row) error) (err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rowsRead += len(rows)
	for i, row := range rows {
		if n, _ := strconv.Atoi(row.Key); r.changes == nil || !r.changes(n) {
			err = errors.Join(err, visit(i, &source.Row{Table: outbox}))
		}
	}
	return err
}

type fakeMarker struct {
	database.Marker
	r *rig
}

func (m fakeMarker) Mark(_ context.Context, ids [][]byte, accept func([]byte, *source.Row) bool) (result database.MarkResult, _ error) {
	time.Sleep(time.Millisecond)
	r := m.r
	r.mu.Lock()
	defer r.mu.Unlock()
	r.statements++
	row := func(id []byte) *fakeRow { n, _ := strconv.Atoi(string(id)); return &r.rows[n] }
	if r.disconnected {
		return result, errDisconnected
	}
	if r.markErr != nil {
		return result, r.markErr
	}
	if slices.ContainsFunc(ids, func(id []byte) bool { return row(id).invalid }) {
		return result, errors.New("check constraint violated")
	}
	for _, id := range ids {
		switch row := row(id); {
		case row.invisible:
			result.Missing = append(result.Missing, id)
		case row.locked:
			result.Locked = append(result.Locked, id)
		case !row.marked:
			accept(id, &source.Row{Table: outbox})
			row.marked = true
			result.Marked++
		}
	}
	return result, nil
}

func (m fakeMarker) MarkListed(ctx context.Context, rows []database.Candidate, accept func([]byte, *source.Row) bool) (database.MarkResult, error) {
	m.r.set(func() { m.r.rowsMarkedAsListed += len(rows) })
	var ids [][]byte
	for _, row := range rows {
		ids = append(ids, row.ID)
	}
	return m.Mark(ctx, ids, accept)
}

func (r *rig) LogEnd(context.Context) (string, error)                  { return "", nil }
func (r *rig) HasPassed(source.Position, string) (bool, error)         { return true, nil }
func (r *rig) ValidatePosition(context.Context, source.Position) error { return nil }

func (r *rig) CoveredTables(context.Context, source.Position) (tables []string, _ error) {
	r.set(func() {
		if !r.inSnapshot {
			tables = []string{outbox.String()}
		}
	})
	return tables, nil
}

func (r *rig) next(context.Context, checkpoint.Checkpoint) (c checkpoint.Checkpoint, _ error) {
	r.set(func() { c = evidencetest.Saved("fake:1", nil, nil, r.facts...) })
	return c, nil
}

func (r *rig) prover() Prover { return evidence.New(evidence.Config{Log: r, Next: r.next}) }

func (r *rig) start() {
	released := make(chan struct{})
	r.released = released
	r.done.Go(func() { r.worker.Run(r.t.Context(), released, r.prover(), r.next) })
	synctest.Wait()
}

func (r *rig) release() {
	close(r.released)
	r.done.Wait()
	r.released = nil
}

// insert adds n rows like row and returns their events.
func (r *rig) insert(n int, row fakeRow) (events []pipeline.EventID) {
	r.set(func() {
		for range n {
			events = append(events, pipeline.EventID{Table: outbox, ID: fmt.Append(nil, len(r.rows)), Fresh: true})
			r.rows = append(r.rows, row)
		}
	})
	return events
}

func (r *rig) deliver(n int, row fakeRow) { r.worker.Delivered(r.insert(n, row)) }

func (r *rig) expectUnmarked(label string, after time.Duration, want ...int) {
	r.t.Helper()
	time.Sleep(after)
	var got []int
	r.set(func() {
		for i, row := range r.rows {
			if !row.marked {
				got = append(got, i)
			}
		}
	})
	if !slices.Equal(got, want) {
		r.t.Errorf("%s: %d unmarked rows, starting with %v; want %v", label, len(got), got[:min(len(got), 10)], want)
	}
}

func (r *rig) statementsDuring(d time.Duration) (n int) {
	r.set(func() { r.statements = 0 })
	time.Sleep(d)
	r.set(func() { n = r.statements })
	return n
}

func (r *rig) warnings() int { return r.logs.FilterLevelExact(zap.WarnLevel).Len() }

func TestMarksInPacedStatementsAndDoesNotPoll(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.start()
		r.worker.Delivered([]pipeline.EventID{{Table: &source.Table{Name: "logical-message"}, ID: []byte("x")}})
		for range 50 {
			r.deliver(110, fakeRow{})
		}
		if n := r.statementsDuring(10 * batchPause); n > 11 {
			t.Errorf("%d statements within 10 pauses", n)
		}
		if n := r.statementsDuring(3 * time.Second); n > 5500/batchSize {
			t.Errorf("%d statements for 5,500 rows", n)
		}
		r.expectUnmarked("delivered", 0)
		if n := r.statementsDuring(time.Hour); n != 0 {
			t.Errorf("%d statements while idle", n)
		}
		r.set(func() {
			expect.Equal(t, "stats", r.worker.Stats(), Stats{Marked: 5500})
			expect.Equal(t, "logins", r.logins, 1)
		})
	})
}

// With exactly-once delivery there are several checkpoints a second.
func TestMarksOnceASecondAtALowRate(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.start()
		r.statementsDuring(0)
		for range 6000 {
			r.deliver(5, fakeRow{})
			time.Sleep(100 * time.Millisecond)
		}
		r.expectUnmarked("delivered", 2*linger)
		r.set(func() {
			if r.statements > 600 {
				t.Errorf("%d batches in 10 minutes, want at most 600", r.statements)
			}
			expect.Equal(t, "logins", r.logins, 1)
		})
	})
}

func TestSessionThatWasClosedWhileIdleIsNoFailure(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.start()
		r.set(func() { r.disconnected = true })
		r.deliver(3, fakeRow{})
		r.expectUnmarked("delivered", 2*linger)
		expect.Equal(t, "stats", r.worker.Stats(), Stats{Marked: 3})
		expect.Equal(t, "warnings", r.warnings(), 0)
	})
}

func TestRetriesLockedAndInvisibleRows(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.start()
		r.deliver(1, fakeRow{locked: true})
		r.deliver(2, fakeRow{invisible: true})
		r.deliver(1, fakeRow{})
		r.expectUnmarked("at first", 20*time.Second, 0, 1, 2)
		r.set(func() { r.rows[1].invisible = false })
		r.expectUnmarked("one became visible", time.Hour, 0, 2)
		r.set(func() { r.rows[0].locked = false })
		r.expectUnmarked("unlocked", time.Minute, 2)
		expect.Equal(t, "statements for a deleted row", r.statementsDuring(time.Hour), 0)
		expect.Equal(t, "backlog", r.worker.Stats().Backlog, 0)
	})
}

func TestInvalidRowsDoNotBlockOthers(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.start()
		r.deliver(1, fakeRow{invalid: true})
		r.deliver(700, fakeRow{})
		r.deliver(1, fakeRow{invalid: true})
		r.deliver(2000, fakeRow{})
		r.expectUnmarked("isolated", 30*time.Second, 0, 701)
		time.Sleep(time.Hour)
		r.deliver(10, fakeRow{})
		r.expectUnmarked("later rows", 20*time.Second, 0, 701)
		stats := r.worker.Stats()
		expect.Equal(t, "warnings", r.warnings(), 2)
		expect.Equal(t, "log entries that name a row", r.logs.FilterFieldKey("id").Len(), 1)
		expect.Equal(t, "backlog", stats.Backlog, 2)
		if stats.Errors == 0 {
			t.Error("no error was counted")
		}
		r.set(func() { r.rows[0].invalid, r.rows[701].invalid = false, false })
		r.expectUnmarked("fixed", 2*time.Minute)
	})
}

func TestCatchesUpAfterAnOutageThatOverflowsTheQueue(t *testing.T) {
	denied := fault.Config(fault.CodeGrantMissing, "GRANT UPDATE", nil, "denied")
	for name, breakIt := range map[string]func(*rig){
		"server down": func(r *rig) { r.openErr, r.disconnected = errors.New("connection refused"), true },
		"privilege":   func(r *rig) { r.markerErr, r.markErr = denied, denied },
		"trigger":     func(r *rig) { r.markErr = errors.New("updates are forbidden") },
		"table lock":  func(r *rig) { r.markErr = database.ErrLockTimeout },
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				r.start()
				r.set(func() { breakIt(r) })
				for range 12 {
					r.deliver(maxFresh/10, fakeRow{})
				}
				if n := r.statementsDuring(10 * time.Minute); n > 300 {
					t.Errorf("%d statements in 10 minutes", n)
				}
				stats := r.worker.Stats()
				if limit := maxFresh + maxRetried + batchSize; stats.Backlog > limit {
					t.Errorf("backlog: got %d, want at most %d", stats.Backlog, limit)
				}
				expect.Equal(t, "catching up", stats.CatchingUp, true)
				if stats.Errors == 0 {
					t.Error("no error was counted")
				}
				if n := r.warnings(); n == 0 || n > 2 {
					t.Errorf("warnings: got %d, want 1 or 2: %v", n, r.logs.All())
				}
				r.set(func() { r.openErr, r.markerErr, r.markErr = nil, nil, nil })
				r.expectUnmarked("recovered", 2*time.Minute)
				stats = r.worker.Stats()
				expect.Equal(t, "backlog after the failure", stats.Backlog, 0)
				expect.Equal(t, "catching up after the failure", stats.CatchingUp, false)
				expect.Equal(t, "log entries that it works again", r.logs.FilterMessage("marking works again").Len(), 1)
			})
		})
	}
}

func TestSweepMarksOnlyProvenRows(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.insert(2, fakeRow{})
		r.insert(1, fakeRow{doubt: database.DoubtFiltered})
		r.insert(maintenance.WindowRows+pageSize, fakeRow{})
		r.facts = append(r.facts, evidence.Skipped{Table: outbox.String(), ID: []byte("1")})
		r.inSnapshot = true
		r.start()
		time.Sleep(time.Minute)
		stats := r.worker.Stats()
		expect.Equal(t, "rows marked during the snapshot", stats.Marked, 0)
		expect.Equal(t, "catching up during the snapshot", stats.CatchingUp, true)
		expect.Equal(t, "statements during the snapshot", r.statementsDuring(time.Hour), 0)
		r.set(func() { r.inSnapshot = false })
		r.expectUnmarked("after the snapshot", time.Minute, 1, 2)

		r.insert(1, fakeRow{})
		r.worker.Missed()
		r.expectUnmarked("after a release", time.Minute, 1, 2)
	})
}

func TestSweepReadsABacklogOnceAndMarksItWithoutPauses(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		const rows = 2*maintenance.WindowRows + batchSize
		r.insert(rows, fakeRow{})
		r.worker.cfg.Compare = func(ctx context.Context, table database.MaintainedTable, rows []database.Candidate, _ func(int, string) bool) ([]evidence.Sighting, error) {
			return make([]evidence.Sighting, len(rows)), table.ReadRows(ctx, rows[1:], nil, func(int, *source.Row) error { return nil })
		}
		r.start()
		r.expectUnmarked("after the time of the statements", (rows/batchSize+1)*time.Millisecond)
		expect.Equal(t, "rows read", r.rowsRead, rows)
		expect.Equal(t, "rows marked as they were listed", r.rowsMarkedAsListed, rows)
	})
}

// A source may take a changed row for a locked one. Only its content can decide then.
func TestSweptRowIsRetriedByItsContent(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.insert(1, fakeRow{locked: true})
		r.start()
		r.expectUnmarked("while it is locked", time.Minute, 0)
		r.set(func() { r.rows[0].locked = false })
		r.expectUnmarked("afterwards", time.Minute)
		expect.Equal(t, "attempts as it was listed", r.rowsMarkedAsListed, 1)
	})
}

// Under steady writes, each sweep lists some rows that the updater then marks before the sweep can read them.
func TestSweepIsRepeatedOnlyForChangedRowsThatAreUnmarked(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.insert(1, fakeRow{})
		updated := false
		r.changes = func(row int) bool {
			if row == 0 && updated {
				return false
			}
			if row == 0 { // the application updates it once
				updated = true
			} else {
				r.rows[row].marked = true
			}
			return true
		}
		r.start()
		for range 50 {
			r.insert(1, fakeRow{})
			time.Sleep(sweepInterval / 5)
		}
		expect.Equal(t, "catching up", r.worker.Stats().CatchingUp, false)
		r.set(func() { expect.Equal(t, "the updated row is marked", r.rows[0].marked, true) })
	})
}

func TestStopMarksTheQueueAndFinishesTheSweep(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.start()
		r.insert(1, fakeRow{})
		r.worker.Missed() // too soon after the first sweep
		r.deliver(2500, fakeRow{})
		r.release()
		r.expectUnmarked("released", 0, 0)
		r.worker.Finish(t.Context(), r.prover())
		r.expectUnmarked("finished", 0)
		if r.warnings() > 0 {
			t.Errorf("log %v", r.logs.All())
		}
	})
}

func TestStopGivesUpOnAFailingUpdate(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.markErr = errors.New("updates are forbidden")
		r.start()
		r.deliver(3*maintenance.WindowRows, fakeRow{})
		began := time.Now()
		r.release()
		r.worker.Finish(t.Context(), r.prover())
		if took := time.Since(began); took > time.Second {
			t.Errorf("stopping took %s, want at most 1s", took)
		}
		warnings := r.logs.FilterMessageSnippet("stopped before all delivered rows were marked")
		expect.Equal(t, "warnings about unmarked rows", warnings.Len(), 1)
	})
}

func TestValidateRefusesOnlyAnInvalidAssignment(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		invalid := fault.Config(fault.CodeConfig, "", nil, "unknown column")
		for _, c := range []struct {
			openErr, markerErr, want error
			conclusive               bool
		}{
			{conclusive: true},
			{markerErr: invalid, want: invalid, conclusive: true},
			{markerErr: fault.Config(fault.CodeGrantMissing, "", nil, "denied")},
			{markerErr: database.ErrLockTimeout},
			{openErr: errors.New("connection refused")},
			{openErr: fault.Config(fault.CodeConfig, "", nil, "wrong password")},
		} {
			r.openErr, r.markerErr = c.openErr, c.markerErr
			conclusive, err := r.worker.Validate(t.Context())
			r.worker.cfg.Session.Close()
			if !errors.Is(err, c.want) {
				t.Errorf("%+v: got the error %v, want %v", c, err, c.want)
			}
			expect.Equal(t, fmt.Sprintf("%+v: conclusive", c), conclusive, c.conclusive)
		}
	})
}

// keepDelivering delivers a row each second.
func (r *rig) keepDelivering(row fakeRow, during time.Duration) {
	for range during / time.Second {
		r.deliver(1, row)
		time.Sleep(time.Second)
	}
}

func TestWarnsOfAPollerThatMarksNewRows(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.start()
		r.keepDelivering(fakeRow{marked: true}, time.Minute)
		expect.Equal(t, "warnings after a minute", r.warnings(), 0)
		r.keepDelivering(fakeRow{marked: true}, time.Hour)
		expect.Equal(t, "warnings after an hour", r.warnings(), 1)
		expect.Equal(t, "reported", r.worker.MarkedElsewhere().IsZero(), false)

		r.keepDelivering(fakeRow{}, rivalMemory+time.Minute)
		expect.Equal(t, "reported after the poller has stopped", r.worker.MarkedElsewhere().IsZero(), true)
		r.keepDelivering(fakeRow{marked: true}, 3*time.Minute)
		expect.Equal(t, "warnings after it has started again", r.warnings(), 2)
	})
}

func TestOwnAndOldMarksAreNoPoller(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.start()
		for range 20 {
			republished := r.insert(1, fakeRow{marked: true})
			republished[0].Fresh = false
			r.worker.Delivered(republished)
			r.deliver(1, fakeRow{invisible: true})
			r.deliver(1, fakeRow{locked: true})
			r.deliver(1, fakeRow{})
			r.worker.Missed()
			time.Sleep(time.Minute)
		}
		expect.Equal(t, "warnings", r.warnings(), 0)
	})
}

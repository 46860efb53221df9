package pipeline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/evidence/evidencetest"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

const outbox = "public.outbox"

// sealRetryInterval is that of package evidence.
const sealRetryInterval = 10 * time.Minute

// reportingSource adds the interfaces of the ledger to a rig's source. Its table holds every row that the rig inserted.
type reportingSource struct {
	*sourcetest.Fake
	r *rig

	mu      sync.Mutex
	starts  []database.TableStart
	unknown bool // Begin adopts an existing position
	adding  bool // no position covers the table
	rowsErr error
	scans   int
}

func (r *rig) withLedger() *reportingSource {
	s := &reportingSource{Fake: r.source, r: r}
	r.configure = func(c *Config) { c.Source, c.Positions = s, s }
	return s
}

func (s *reportingSource) rows() (all source.RowSet) {
	for _, id := range idRange(1, s.r.nextID) {
		all.Add([]byte(id), time.Time{})
	}
	return all
}

func (s *reportingSource) locked(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
}

func (s *reportingSource) report(start database.TableStart) {
	s.locked(func() { s.starts = append(s.starts, start) })
}

func (s *reportingSource) Begin(ctx context.Context, first database.First) (source.Position, error) {
	s.Forget()
	s.report(database.TableStart{Table: outbox, LeftOut: s.rows(), Unknown: s.unknown})
	return s.Fake.Begin(ctx, first)
}

func (s *reportingSource) TakeStarts() (starts []database.TableStart) {
	s.locked(func() { starts, s.starts = s.starts, nil })
	return starts
}

func (s *reportingSource) CurrentRows(context.Context) (_ map[string]source.RowSet, err error) {
	s.locked(func() { s.scans, err = s.scans+1, s.rowsErr })
	return map[string]source.RowSet{outbox: s.rows()}, err
}

func (s *reportingSource) CoveredTables(context.Context, source.Position) (tables []string, _ error) {
	s.locked(func() {
		if !s.adding {
			tables = []string{outbox}
		}
	})
	return tables, nil
}

func (s *reportingSource) expectScans(want int) {
	s.r.t.Helper()
	s.locked(func() {
		if s.scans != want {
			s.r.t.Errorf("%d scans of the table, want %d", s.scans, want)
		}
	})
}

// exclusionsIn returns the exclusion of each of the ids from 1 to n, or "-" for none.
func exclusionsIn(t *testing.T, c checkpoint.Checkpoint, table string, n int) []string {
	t.Helper()
	state, err := evidence.Load(c)
	if err != nil {
		t.Fatal(err)
	}
	kinds := make([]string, n)
	for i, id := range idRange(1, n) {
		if kinds[i] = string(state.ExcludedAs(table, []byte(id))); kinds[i] == "" {
			kinds[i] = "-"
		}
	}
	return kinds
}

// expectExclusions lets the engine settle and checks the stored ledger for the first ids.
func (r *rig) expectExclusions(table, want string) {
	r.t.Helper()
	time.Sleep(10 * time.Second)
	c, err := r.store.Load(r.t.Context())
	got := strings.Join(exclusionsIn(r.t, c, table, strings.Count(want, ",")+1), ",")
	expect.NoError(r.t, "Load", err)
	expect.Equal(r.t, "exclusions of "+table, got, want)
}

// expectNoRowUnaccounted checks that no checkpoint, which a crash could have left, passed an undelivered row without
// excluding it. Each transaction must have one row. Checkpoints with parked entries are left out.
func (r *rig) expectNoRowUnaccounted() {
	r.t.Helper()
	delivered := strings.Fields(r.topicIDs("t"))
	for _, c := range r.store.Saves() {
		passed, _ := strconv.Atoi(strings.TrimPrefix(string(c.Position), "fake:"))
		for i, kind := range exclusionsIn(r.t, c, outbox, passed) {
			id := fmt.Sprint(i + 1)
			countsAsDelivered := kind == "-" && len(c.Parked) == 0
			if countsAsDelivered && !slices.Contains(delivered, id) {
				r.t.Fatalf("the checkpoint at %s passed row %s without excluding it", c.Position, id)
			}
		}
	}
}

func (r *rig) insertEach(aggregates ...string) {
	for _, a := range aggregates {
		r.insert(a)
	}
}

// failSaves makes saves or commits fail for a while after do.
func (r *rig) failSaves(do func()) {
	if r.transactions == nil {
		r.store.FailSave(errors.New("disk full"))
	} else {
		r.sink().FailCommit(errors.New("no response"), false)
	}
	do()
	time.Sleep(5 * time.Second)
	r.store.FailSave(nil)
}

func TestLedgerRecordsEverySkip(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		s := r.withLedger()
		r.onReject = parking.Skip
		r.insert("before the start")
		r.start()
		want := "left_out"
		insert := func() {
			for range checkpoint.MaxSkipped / 2 {
				r.insertEach("unroutable", "a")
				want += ",skipped,-"
			}
		}
		insert()
		r.expectExclusions(outbox, want)
		r.failSaves(insert)
		r.expectExclusions(outbox, want)
		insert()
		r.source.LoseLease(false)
		r.expectExclusions(outbox, want+",-")
		r.expectNoRowUnaccounted()
		s.expectScans(0)
		_ = r.shutDown()
	})
}

func TestLedgerRecordsSkipCommands(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.withLedger()
		r.hold = true
		r.start()
		r.insertEach("a", "unroutable", "a")
		r.expectExclusions(outbox, "-,-,-")
		if err := r.skip("2"); err != nil {
			t.Fatal(err)
		}
		r.expectExclusions(outbox, "-,skipped,-")
		r.source.FailAt(4, &fault.Error{Code: fault.CodeStatementLogged, Exit: fault.ExitRefused, Found: "text",
			Err: &database.SkippableError{ID: "log:7", Table: "public.other", Reason: "statement_logged", Behind: "fake:4"}})
		r.insert("unreadable")
		time.Sleep(time.Second)
		if err := r.skip("log:7"); err != nil {
			t.Fatal(err)
		}
		r.expectExclusions(outbox, "gap,skipped,gap,gap,-")
		r.expectExclusions("public.other", "gap")
		r.expectNoRowUnaccounted()
		_ = r.shutDown()
	})
}

func TestLedgerRecordsParkedEventsThatAreGivenUp(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.withLedger()
		log := r.deadLetters.(*fakeLog)
		drop := func() error {
			_, err := r.engine.Drop(t.Context(), "t/bad", func(int, error) {})
			return err
		}
		r.start()
		r.insertEach("bad", "a", "bad")
		r.expectExclusions(outbox, "-,-,-")
		log.blocked.Store(true)
		err := drop()
		if err == nil {
			t.Error("a drop without the letters succeeded")
		}
		expect.Equal(t, "a drop without the letters: saved entries", r.savedEntries(), "t/bad:2")
		log.blocked.Store(false)
		if err := drop(); err != nil {
			t.Fatal(err)
		}
		r.expectExclusions(outbox, "skipped,-,skipped,-")

		r.insertEach("bad", "bad")
		time.Sleep(10 * time.Second)
		r.fixed.Store(true)
		n, err := r.engine.Release(t.Context(), "t/bad", "4", func(int, error) {})
		require.NoError(t, "Release", err)
		require.Equal(t, "events released", n, 1)
		r.expectExclusions(outbox, "skipped,-,skipped,skipped,-,-")

		r.fixed.Store(false)
		r.insertEach("bad", "bad")
		time.Sleep(10 * time.Second)
		log.truncated.Store(true)
		if err := drop(); err != nil {
			t.Fatal(err)
		}
		r.expectExclusions(outbox, "skipped,gap,skipped,skipped,gap,gap,skipped,-")
		r.expectNoRowUnaccounted()
		_ = r.shutDown()
	})
}

func TestLedgerDescribesOnlyTheFirstStartThatFinished(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		s := r.withLedger()
		r.store.Put(checkpoint.Checkpoint{Name: "test"}) // an intent
		r.store.FailSave(errors.New("disk full"))
		r.insert("a")
		r.start()
		s.report(database.TableStart{Table: "public.abandoned"})
		r.insert("a")
		r.store.FailSave(nil)
		r.expectExclusions(outbox, "left_out,left_out,-")
		r.expectExclusions("public.abandoned", "unverified")
		r.expectNoRowUnaccounted()
		_ = r.shutDown()
	})
}

func TestStartOfAddedTableSurvivesFailedSave(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		s := r.withLedger()
		r.start()
		r.insert("a")
		time.Sleep(5 * time.Second)
		r.failSaves(func() {
			s.report(database.TableStart{Table: "public.more", LeftOut: s.rows()})
			r.insert("a")
		})
		r.expectExclusions("public.more", "left_out,-")
		_ = r.shutDown()
	})
}

// A version without a ledger may have added the table in the meantime, and left out other rows.
func TestUnsavedStartDoesNotVouchForAnotherInstance(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		s := r.withLedger()
		r.start()
		r.source.LoseLease(true)
		s.report(database.TableStart{Table: "public.more"})
		time.Sleep(time.Second)
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", SavedAt: time.Now()})
		r.source.FreeLease()
		r.insert("a")
		r.expectExclusions("public.more", "unverified")
		r.expectExclusions(outbox, "unverified")
		_ = r.shutDown()
	})
}

func TestFailureToSealDoesNotStopPublishing(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		s := r.withLedger()
		s.unknown, s.rowsErr = true, errors.New("timeout")
		r.insert("a")
		r.start()
		r.insert("a")
		reconnect := func() {
			time.Sleep(10 * time.Second)
			r.source.BreakStream(errors.New("connection reset"))
		}
		reconnect()
		r.expectExclusions(outbox, "unverified,unverified,unverified")
		r.expectVisible("while unsealed", 2)
		s.expectScans(1)

		s.locked(func() { s.rowsErr = nil })
		time.Sleep(sealRetryInterval)
		reconnect()
		r.expectExclusions(outbox, "unverified,unverified,-")
		time.Sleep(sealRetryInterval)
		reconnect()
		r.expectExclusions(outbox, "unverified,unverified,-")
		s.expectScans(2)
		_ = r.shutDown()
	})
}

// Logical messages have a table name, but no rows.
func TestExclusionWithoutTableIsNotRetried(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		s := r.withLedger()
		saved := evidencetest.Saved("fake:0", nil, nil, evidence.Started{Table: outbox}, evidence.Skipped{Table: "prefix"})
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", Ledger: saved.Ledger})
		r.start()
		time.Sleep(2 * sealRetryInterval)
		r.source.BreakStream(errors.New("connection reset"))
		r.expectExclusions(outbox, "-")
		s.expectScans(1)
		_ = r.shutDown()
	})
}

func TestAdoptsOnlyCoveredTablesOnRequest(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		s := r.withLedger()
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", Ledger: `{"of":"a later version"}`})
		r.insert("a")
		r.start()
		r.expectExclusions(outbox, "unverified,unverified")
		_ = r.shutDown()

		r.configure = func(c *Config) { c.Source, c.Positions, c.AdoptTables = s, s, true }
		s.adding = true
		r.start()
		r.expectExclusions(outbox, "unverified,unverified")
		s.locked(func() { s.adding = false })
		r.source.BreakStream(database.ErrReopen)
		r.expectExclusions(outbox, "unverified,-")
		r.insert("a")
		r.source.BreakStream(database.ErrReopen)
		r.expectExclusions(outbox, "unverified,-,-")
		s.expectScans(1)
		_ = r.shutDown()
	})
}

// judgingSource fails the test if the engine passes it a position.
type judgingSource struct {
	*sourcetest.Fake
	t *testing.T
}

func (s judgingSource) ValidatePosition(_ context.Context, at source.Position) error {
	s.t.Errorf("the source was asked to validate %s", at)
	return nil
}

func TestUnfinishedCommandIsRefused(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		for _, c := range []struct {
			position   source.Position
			recovering bool
		}{{"recovery1?x", false}, {"teardown1?x", false}, {"teardown1?x", true}} {
			r.configure = func(cfg *Config) { cfg.Positions, cfg.Recovering = judgingSource{r.source, t}, c.recovering }
			r.store.Put(checkpoint.Checkpoint{Name: "test", Position: c.position})
			r.start()
			err := r.wait()
			expect.Fault(t, err, fault.CodeUnfinished)
			expect.Equal(t, fmt.Sprintf("%+v: sinks opened", c), len(r.sinks), 0)
			expect.Equal(t, fmt.Sprintf("%+v: saves", c), len(r.store.Saves()), 0)
		}
		r.configure = func(cfg *Config) { cfg.Recovering = true }
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "recovery1?x"})
		r.start()
		if err := r.wait(); !fault.Is(err, fault.CodeCheckpointUnreadable) { // from the fake's Open
			t.Errorf("a recovery's position did not reach the source: %v", err)
		}
	})
}

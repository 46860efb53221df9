package evidence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

var (
	outbox   = &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id"}}}
	messages = &source.Table{Name: "messages"}
)

// world is a log in which event N has the position N, a store, and a dead-letter topic.
type world struct {
	sourcetest.Empty
	checkpoint.Store
	end, released int // the log ends at end, and cannot be read before released
	extra         []source.Row
	invalid       error
	loads         []checkpoint.Checkpoint // the last one repeats
	deadLetters   []string                // the id at each offset; "" if retention has deleted it
	calls         []string
}

func position(n int) source.Position { return source.Position("fake1?" + strconv.Itoa(n)) }

func offset(p source.Position) int {
	n, _ := strconv.Atoi(strings.TrimPrefix(string(p), "fake1?"))
	return n
}

func savedAt(n int) checkpoint.Checkpoint {
	var l ledger.Ledger
	l.EnsureTable("outbox").Recorded, l.EnsureTable("other").Recorded = true, true
	return checkpoint.Checkpoint{Position: position(n), Ledger: l.EncodeFor(nil)}
}

func (w *world) Load(context.Context) (checkpoint.Checkpoint, error) {
	w.calls = append(w.calls, "load")
	if len(w.loads) == 0 {
		return checkpoint.Checkpoint{}, checkpoint.ErrNone
	}
	c := w.loads[0]
	if len(w.loads) > 1 {
		w.loads = w.loads[1:]
	}
	return c, nil
}

func (w *world) LogEnd(context.Context) (string, error) {
	w.calls = append(w.calls, "mark")
	return string(position(w.end)), nil
}

func (w *world) HasPassed(at source.Position, mark string) (bool, error) {
	return offset(at) >= offset(source.Position(mark)), nil
}

func (w *world) ValidatePosition(context.Context, source.Position) error {
	w.calls = append(w.calls, "judge")
	return w.invalid
}

func (w *world) CoveredTables(context.Context, source.Position) ([]string, error) {
	return []string{"outbox", "other", "unrecorded"}, nil
}

func (w *world) ScanLog(_ context.Context, from source.Position, _ string, take func([]source.Row) error) error {
	w.calls = append(w.calls, "unread")
	if offset(from) < w.released {
		return database.ErrAdvanced
	}
	rows := slices.Clone(w.extra)
	for n := offset(from) + 1; n <= w.end; n++ {
		rows = append(rows, source.Row{Table: outbox, Values: []source.Value{{Data: []byte(strconv.Itoa(n)), State: source.Present}}})
	}
	return take(rows)
}

func (w *world) ParkedEvents(_ context.Context, entries []checkpoint.Parked, visit func(string, []byte)) (incomplete []string, err error) {
	for _, e := range entries {
		w.calls = append(w.calls, fmt.Sprintf("letters %d-%d", e.Next, e.Last))
		for _, id := range w.deadLetters[e.Next:e.Last] {
			if id == "" {
				incomplete = append(incomplete, e.ID)
			} else {
				visit("outbox", []byte(id))
			}
		}
	}
	return incomplete, nil
}

func (w *world) config() Config {
	return Config{Log: w, DeadLetters: w, Store: w, Columns: func(*source.Table) (string, string, error) { return "id", "", nil }}
}

func prove(t *testing.T, p *Prover) *Proof {
	t.Helper()
	proof, err := p.Prove(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return proof
}

// delivered is the reason of a delivered row.
const delivered Reason = ""

// requireStatus requires the reasons of the ids 1, 2, ….
func requireStatus(t *testing.T, p *Proof, table string, want ...Reason) {
	t.Helper()
	for i, status := range want {
		if got := p.VerdictFor(&source.Table{Name: table}, &database.Candidate{ID: []byte(strconv.Itoa(i + 1))}).Reason; got != status {
			t.Errorf("row %d of %s is %q, want %q", i+1, table, got, status)
		}
	}
}

func TestStatusOfEveryKindOfRow(t *testing.T) {
	t.Parallel()
	var l ledger.Ledger
	table := l.EnsureTable("outbox")
	table.Recorded = true
	for i, kind := range []ledger.Kind{ledger.LeftOut, ledger.Gap, ledger.Skipped, ledger.Unverified, "from_a_later_version"} {
		e := ledger.Exclusion{Kind: kind}
		e.Rows.Add([]byte(strconv.Itoa(i+1)), time.Time{})
		table.Exclusions = append(table.Exclusions, e)
	}
	w := &world{end: 9, deadLetters: []string{"6"}, extra: []source.Row{{Table: messages}}, loads: []checkpoint.Checkpoint{{
		Position: position(8), Ledger: l.EncodeFor(nil),
		Parked:  []checkpoint.Parked{{ID: "a", Events: 1, Last: 1}},
		Skipped: []checkpoint.Skipped{{Table: "outbox", ID: "7"}, {Table: "unrecorded", ID: "2"}},
	}}}
	p := prove(t, New(w.config()))
	requireStatus(t, p, "outbox", ReasonLeftOut, ReasonGap, ReasonSkipped, ReasonUnverified, ReasonGap, ReasonParked, ReasonSkipped, delivered, ReasonPending)
	requireStatus(t, p, "unrecorded", ReasonUnverified, ReasonSkipped)
	requireStatus(t, p, "in a snapshot", ReasonPending)
	expect.Equal(t, "pending events", p.PendingEvents, 2)
	expect.Equal(t, "outbox is recorded", p.Recorded("outbox"), true)
	expect.Equal(t, "the unrecorded table is recorded", p.Recorded("unrecorded"), false)
	expect.Equal(t, "obstacle of outbox", p.Obstacle("outbox"), "")
	expect.Equal(t, "the table in a snapshot has an obstacle", p.Obstacle("in a snapshot") != "", true)
	if want := []string{"mark", "load", "unread", "judge", "letters 0-1"}; !slices.Equal(w.calls, want) {
		t.Errorf("calls %q, want %q", w.calls, want)
	}
}

func TestRestartsWhenTheConnectorAdvances(t *testing.T) {
	t.Parallel()
	w := &world{end: 3, released: 2, loads: []checkpoint.Checkpoint{savedAt(0), savedAt(1), savedAt(2)}}
	requireStatus(t, prove(t, New(w.config())), "outbox", delivered, delivered, ReasonPending)
}

func TestCommandWaitsForTheCensusAfterATableSwap(t *testing.T) {
	t.Parallel()
	swapped := savedAt(1)
	state, err := Load(swapped)
	if err != nil {
		t.Fatal(err)
	}
	state.Apply(Started{Table: "outbox", Unknown: true, Supplement: true})
	state.SaveTo(&swapped, nil)
	paused := swapped
	paused.Paused = new(checkpoint.Paused)

	for name, c := range map[string]struct {
		first  checkpoint.Checkpoint
		wait   time.Duration
		want   Reason
		awaits bool
	}{
		"in time":  {swapped, time.Hour, delivered, false},
		"too late": {swapped, 0, ReasonGap, true},
		"paused":   {paused, time.Hour, ReasonGap, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := (&world{end: 1, loads: []checkpoint.Checkpoint{c.first, savedAt(1)}}).config()
			cfg.Wait = c.wait
			proof := prove(t, New(cfg))
			requireStatus(t, proof, "outbox", c.want)
			expect.Equal(t, "a census is awaited", proof.AwaitsCensus(), c.awaits)
		})
	}
}

func TestUnusableCheckpointProvesNothing(t *testing.T) {
	t.Parallel()
	lost := fault.Position(fault.CodePublicationLost, "", nil, "lost")
	for name, c := range map[string]struct {
		world
		code string
	}{
		"none":          {world{}, fault.CodeConfig},
		"intent":        {world{loads: []checkpoint.Checkpoint{{}}}, fault.CodeConfig},
		"recovery":      {world{loads: []checkpoint.Checkpoint{{Position: "recovery1?"}}}, fault.CodeUnfinished},
		"stale copy":    {world{end: 3, released: 2, loads: []checkpoint.Checkpoint{savedAt(1)}}, fault.CodeConfig},
		"lost":          {world{invalid: lost, loads: []checkpoint.Checkpoint{savedAt(1)}}, lost.Code},
		"lost, running": {world{invalid: lost, loads: []checkpoint.Checkpoint{savedAt(1), savedAt(2), savedAt(3)}}, lost.Code},
	} {
		_, err := New(c.config()).Prove(t.Context())
		if !fault.Is(err, c.code) {
			t.Errorf("%s: %v, want %s", name, err, c.code)
		}
		expect.Equal(t, name+": the error wraps ErrNone", errors.Is(err, checkpoint.ErrNone), name == "none" || name == "intent")
	}
}

func TestWorkerWaitsInsteadOfScanning(t *testing.T) {
	t.Parallel()
	w := &world{end: 3, loads: []checkpoint.Checkpoint{{}, savedAt(2), savedAt(3)}}
	cfg := w.config()
	cfg.Store, cfg.Next = nil, func(ctx context.Context, _ checkpoint.Checkpoint) (checkpoint.Checkpoint, error) { return w.Load(ctx) }
	requireStatus(t, prove(t, New(cfg)), "outbox", delivered, delivered, delivered)
	if want := []string{"mark", "load", "load", "load", "judge"}; !slices.Equal(w.calls, want) {
		t.Errorf("calls %q, want %q", w.calls, want)
	}
}

func TestReadsEachLetterOnceUntilARelease(t *testing.T) {
	t.Parallel()
	w := &world{deadLetters: []string{"1", "2", "3", ""}}
	prover := New(w.config())
	step := func(e checkpoint.Parked, read string, want ...Reason) *Proof {
		t.Helper()
		c := savedAt(9)
		e.ID, e.Table, e.Events = "a", "outbox", int(e.Last-e.Next)
		c.Parked = []checkpoint.Parked{e}
		w.loads, w.calls = []checkpoint.Checkpoint{c}, nil
		p := prove(t, prover)
		requireStatus(t, p, "outbox", want...)
		if got := strings.Join(w.calls[3:], ","); got != read {
			t.Errorf("read %q, want %q", got, read)
		}
		return p
	}
	step(checkpoint.Parked{Last: 1}, "letters 0-1", ReasonParked, delivered, delivered)
	step(checkpoint.Parked{Last: 1}, "", ReasonParked, delivered, delivered)
	step(checkpoint.Parked{Last: 3}, "letters 1-3", ReasonParked, ReasonParked, ReasonParked)
	step(checkpoint.Parked{Next: 2, Last: 3}, "letters 2-3", delivered, delivered, ReasonParked)

	single := step(checkpoint.Parked{Next: 3, Last: 4}, "letters 3-4", ReasonParked, ReasonParked, ReasonParked)
	requireStatus(t, single, "other", delivered)
	aggregate := step(checkpoint.Parked{Key: []byte("k"), Next: 2, Last: 4}, "letters 2-4", ReasonParked, ReasonParked, ReasonParked)
	if requireStatus(t, aggregate, "other", ReasonParked); aggregate.Obstacle("other") == "" {
		t.Error("the missing letter is not explained")
	}
	w.loads = []checkpoint.Checkpoint{savedAt(9)}
	requireStatus(t, prove(t, prover), "outbox", delivered, delivered, delivered)
}

func TestTooManyIDsPutTheTableInDoubt(t *testing.T) {
	t.Parallel()
	var s eventSet
	for n := range int64(maxIDs + 2) {
		s.add("outbox", strconv.AppendInt(nil, 2*n, 10))
	}
	expect.Equal(t, "membership of an unlisted row", s.contains("outbox", []byte("1")), source.MaybeMember)
	expect.Equal(t, "membership of another table's row", s.contains("other", []byte("2")), source.NotMember)
	if size := s.ids["outbox"].Size(); size > maxIDs {
		t.Errorf("the set holds %d ids, want at most %d", size, maxIDs)
	}
}

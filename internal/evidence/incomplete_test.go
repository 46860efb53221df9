package evidence

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// A row counts as delivered unless the log, the dead-letter topic or a count of the table says otherwise. These tests
// read each of them only in part.

var errReset = errors.New("connection reset")

// unreadable is a world whose log and dead-letter topic cannot be read.
type unreadable struct{ *world }

func (unreadable) ScanLog(context.Context, source.Position, string, func([]source.Row) error) error {
	return errReset
}

func (unreadable) ParkedEvents(context.Context, []checkpoint.Parked, func(string, []byte)) ([]string, error) {
	return nil, errReset
}

func TestFailedScanProvesNothing(t *testing.T) {
	t.Parallel()
	w := &world{end: 2, loads: []checkpoint.Checkpoint{savedAt(1)}}
	cfg := w.config()
	cfg.Log = unreadable{w}
	_, err := New(cfg).Prove(t.Context())
	expect.ErrorIs(t, err, errReset)
}

func TestUnreadDeadLettersProveNothingAndAreReadAgain(t *testing.T) {
	t.Parallel()
	saved := savedAt(2)
	saved.Parked = []checkpoint.Parked{{ID: "a", Table: "outbox", Events: 1, Last: 1}}
	w := &world{end: 2, deadLetters: []string{"2"}, loads: []checkpoint.Checkpoint{saved}}
	letters := &struct{ DeadLetters }{unreadable{w}}
	cfg := w.config()
	cfg.DeadLetters = letters
	prover := New(cfg)
	_, err := prover.Prove(t.Context())
	expect.ErrorIs(t, err, errReset)

	letters.DeadLetters = w
	requireStatus(t, prove(t, prover), "outbox", delivered, ReasonParked)
}

func TestPendingEventWithoutAnIDMayBeAnyRow(t *testing.T) {
	t.Parallel()
	withoutID := source.Row{Table: outbox, Values: []source.Value{{State: source.Absent}}}
	w := &world{end: 2, extra: []source.Row{withoutID}, loads: []checkpoint.Checkpoint{savedAt(1)}}
	p := prove(t, New(w.config()))
	requireStatus(t, p, "outbox", ReasonPending, ReasonPending)
	requireStatus(t, p, "other", delivered)
}

// pagedTable lists one row on each page. If err is set, it fails in place of the last page.
type pagedTable struct {
	candidateTable
	err error
}

func (p *pagedTable) Candidates(_ context.Context, q database.CandidateQuery) (database.CandidatePage, error) {
	i, _ := strconv.Atoi(q.After)
	isLast := i == len(p.rows)-1
	if isLast && p.err != nil {
		return database.CandidatePage{}, p.err
	}
	return database.CandidatePage{Rows: p.rows[i : i+1], Next: strconv.Itoa(i + 1), Done: isLast}, nil
}

// proveWithBypassedRow makes a proof for a table of which the connector has read the even ids up to 200. Its last page
// has the row 3, which only a count can tell from those.
func proveWithBypassedRow(t *testing.T, db *pagedTable) (*Proof, error) {
	db.table = &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id", Kind: source.Number}, {Name: "created", Kind: source.Time}}}
	counted := func(*source.Table) Columns { return Columns{ID: "id", Created: "created"} }
	rowWith := func(id int) database.Candidate {
		return database.Candidate{ID: []byte(strconv.Itoa(id)), Created: time.Date(2026, 1, 2, 12, 0, 30*id, 0, time.UTC)}
	}
	counter := tally.NewCounter(tally.Tally{}, counted)
	for id := 2; id <= 200; id += 2 {
		counter.Add([]source.Row{db.rowOf(rowWith(id))})
		db.rows = append(db.rows, rowWith(id))
	}
	db.rows = append(db.rows, rowWith(3))

	saved := savedAt(0)
	saved.Tally = counter.Encode(saved.Ledger)
	cfg := (&world{loads: []checkpoint.Checkpoint{saved}}).config()
	cfg.Counted = counted
	return New(cfg).Prove(t.Context(), Candidates{Table: db, Rows: db.rows})
}

func TestCountContinuesAfterShortPages(t *testing.T) {
	t.Parallel()
	db := &pagedTable{}
	p, err := proveWithBypassedRow(t, db)
	require.NoError(t, "proof", err)
	expect.Equal(t, "reason to keep the row", p.VerdictFor(db.table, &db.rows[len(db.rows)-1]).Reason, ReasonNeverRead)
}

func TestFailedCountProvesNothing(t *testing.T) {
	t.Parallel()
	_, err := proveWithBypassedRow(t, &pagedTable{err: errReset})
	expect.ErrorIs(t, err, errReset)
}

package replay

import (
	"context"
	"slices"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sortkey"
)

// fakeTables is a World whose listings select by id. It counts the rows that it lists.
type fakeTables struct {
	*accountingtest.World
	listed int
	watch  func([]source.Row)
}

func (d *fakeTables) List(ctx context.Context, what database.Listing, take func([]database.Listed) error) error {
	return d.World.List(ctx, what, func(rows []database.Listed) error {
		rows = slices.DeleteFunc(rows, func(row database.Listed) bool {
			return what.Where == "1 = 0" || (what.IDs != nil && !slices.Contains(what.IDs, string(row.Values[0].Data)))
		})
		d.listed += len(rows)
		return take(rows)
	})
}

func (d *fakeTables) ScanLog(ctx context.Context, from source.Position, logEnd string, take func([]source.Row) error) error {
	return d.World.ScanLog(ctx, from, logEnd, func(rows []source.Row) error {
		d.watch(rows)
		return take(rows)
	})
}

func (d *fakeTables) plan(t *testing.T, o Options) (Report, error) {
	t.Helper()
	prover := evidence.New(evidence.Config{Log: d, Store: d.Store, Columns: routing.IDColumns(d.Config), Counted: routing.CountedColumns(d.Config)})
	conn := Connector{
		Open: func() (database.TableReader, error) { return d, nil },
		Prove: func(ctx context.Context, watch func([]source.Row)) (*evidence.Proof, error) {
			d.watch = watch
			return prover.Prove(ctx)
		},
		Sink: kafka.Config{MaxMessageBytes: d.Config.Kafka.MaxMessageBytes},
	}
	o.DryRun, o.Dir = true, t.TempDir()
	p, err := newPlan(d.Config, conn, o, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	err = p.build(t.Context())
	return p.report, err
}

func planOf(t *testing.T, w *accountingtest.World) (Report, error) {
	t.Helper()
	return (&fakeTables{World: w}).plan(t, Options{Aggregates: []string{"a"}})
}

// Row 50 was committed last, and is not selected.
func TestPendingRowIsFoundWithoutListingTheTable(t *testing.T) {
	t.Parallel()
	for _, anotherIsDeleted := range []bool{false, true} {
		d := &fakeTables{World: accountingtest.NewWorld(t)}
		for id := 1; id <= 100; id++ {
			if id != 50 {
				d.Insert(id)
			}
		}
		d.Deliver()
		d.Insert(50, 101)
		if anotherIsDeleted {
			d.Delete(101)
		}
		report, err := d.plan(t, Options{IDs: []string{"49", "51"}})
		if err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(report.NotSent, []string{"51"}) || report.Held[0].Reason != string(BehindPending) {
			t.Errorf("held back: %+v, want row 51 behind the pending one", report.Held)
		}
		if !anotherIsDeleted && d.listed > 10 {
			t.Errorf("%d rows were listed for 2 selected and 2 pending ones", d.listed)
		}
	}
}

func TestOnlyDeliveredRowsAreReplayed(t *testing.T) {
	t.Parallel()
	for reason, then := range map[evidence.Reason]func(*accountingtest.World){
		evidence.ReasonPending:   func(w *accountingtest.World) { w.Insert(3) },
		evidence.ReasonNeverRead: func(w *accountingtest.World) { w.InsertUnlogged(3) },
	} {
		t.Run(string(reason), func(t *testing.T) {
			t.Parallel()
			w := accountingtest.NewWorld(t)
			w.Insert(1, 2)
			w.Deliver()
			then(w)
			report, err := planOf(t, w)
			if err != nil {
				t.Fatal(err)
			}
			if report.Replayable != 2 {
				t.Errorf("%d rows are replayed, want 2", report.Replayable)
			}
			if len(report.Held) != 1 {
				t.Fatalf("rows are held back for %d reasons, want 1: %+v", len(report.Held), report.Held)
			}
			if got := report.Held[0].Reason; got != string(reason) {
				t.Errorf("the row is held back as %q, want %q", got, reason)
			}
		})
	}
}

// Go 1.26 does not know this emoji, so a release that was built with it has named the entry in hexadecimal.
func TestAggregateParkedUnderOlderIDIsHeldBack(t *testing.T) {
	t.Parallel()
	entry := checkpointtest.Unicode15Sample().Parked[0]
	p := &plan{Prove: func(context.Context, func([]source.Row)) (*evidence.Proof, error) {
		return &evidence.Proof{Checkpoint: checkpoint.Checkpoint{Parked: []checkpoint.Parked{entry}}}, nil
	}}
	g, err := p.newGuard(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	if !g.isParked(entry.Table, &sink.Message{Topic: entry.Topic, Key: entry.Key}) {
		t.Errorf("the aggregate of the entry %s does not count as parked", entry.ID)
	}
}

func TestUnknownOrderIsRefused(t *testing.T) {
	t.Parallel()
	for name, key := range map[string]sortkey.Key{
		"no key":                      {},
		"the times contradict the id": {Basis: sortkey.AssignedID, Dated: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := accountingtest.NewWorld(t)
			w.Key = key
			w.Insert(2, 1)
			w.Deliver()
			if _, err := planOf(t, w); !fault.Is(err, fault.CodeSnapshotOrder) {
				t.Errorf("error = %v, want %s", err, fault.CodeSnapshotOrder)
			}
		})
	}
}

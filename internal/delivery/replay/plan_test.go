package replay

import (
	"context"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/sortkey"
	"github.com/outboxd/outboxd/internal/delivery/deliverytest"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/wiring/components"
	"github.com/outboxd/outboxd/source"
)

func planOf(t *testing.T, w *deliverytest.World) (Report, error) {
	t.Helper()
	var keys sortkey.Keys
	keys.Set(deliverytest.Outbox.String(), w.Key)
	prover := evidence.New(evidence.Config{Log: w, Store: w.Store, Columns: components.IDColumns(w.Config), Counted: components.CountedColumns(w.Config)})
	conn := connector{
		open:  func(*config.Config) (source.Lister, *sortkey.Keys, error) { return w, &keys, nil },
		prove: func(ctx context.Context) (*evidence.Proof, error) { return prover.Prove(ctx) },
	}
	p, err := newPlan(w.Config, conn, Options{Aggregates: []string{"a"}, DryRun: true, Dir: t.TempDir()}, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	err = p.build(t.Context())
	return p.report, err
}

func TestOnlyDeliveredRowsAreReplayed(t *testing.T) {
	t.Parallel()
	for reason, then := range map[evidence.Reason]func(*deliverytest.World){
		evidence.ReasonPending:   func(w *deliverytest.World) { w.Insert(3) },
		evidence.ReasonNeverRead: func(w *deliverytest.World) { w.InsertUnlogged(3) },
	} {
		t.Run(string(reason), func(t *testing.T) {
			t.Parallel()
			w := deliverytest.NewWorld(t)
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

func TestUnknownOrderIsRefused(t *testing.T) {
	t.Parallel()
	for name, key := range map[string]sortkey.Key{
		"no key":                      {},
		"the times contradict the id": {Basis: sortkey.AssignedID, Dated: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := deliverytest.NewWorld(t)
			w.Key = key
			w.Insert(2, 1)
			w.Deliver()
			if _, err := planOf(t, w); !fault.Is(err, fault.CodeSnapshotOrder) {
				t.Errorf("error = %v, want %s", err, fault.CodeSnapshotOrder)
			}
		})
	}
}

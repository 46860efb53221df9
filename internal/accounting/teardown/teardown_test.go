package teardown

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/evidence"
)

// tearDown reports whether the checkpoint is gone afterwards.
func tearDown(t *testing.T, w *accountingtest.World, o Options) (removed bool, err error) {
	t.Helper()
	conn := Connector{
		DB: w, Leaser: w, Store: w.Store, Bypassed: w.Tables().Bypassed,
		CheckStoredOwner: func(context.Context) error { return nil },
		NoteDeletion:     func(context.Context, *zap.Logger) {},
	}
	o.Progress = func(string) {}
	_, err = Run(t.Context(), w.Config, conn, o, zap.NewNop())
	_, loadErr := w.Store.Load(t.Context())
	return errors.Is(loadErr, checkpoint.ErrNone), err
}

func deliveredWorld(t *testing.T) *accountingtest.World {
	w := accountingtest.NewWorld(t)
	w.Insert(1, 2)
	w.Deliver()
	return w
}

func TestUndeliveredEventsNeedAbandon(t *testing.T) {
	t.Parallel()
	for reason, then := range map[string]func(*accountingtest.World){
		"1 event is pending":          func(w *accountingtest.World) { w.Insert(3); w.Delete(3) },
		"the log is gone":             (*accountingtest.World).LoseLog,
		"never reached the log":       func(w *accountingtest.World) { w.InsertUnlogged(3) },
		"may not have read every row": func(w *accountingtest.World) { w.Apply(evidence.Gap{}); w.Deliver() },
	} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			w := deliveredWorld(t)
			then(w)
			removed, err := tearDown(t, w, Options{})
			if !fault.Is(err, fault.CodeDecisionNeeded) {
				t.Errorf("error = %v, want %s", err, fault.CodeDecisionNeeded)
			}
			if !strings.Contains(fmt.Sprint(err), reason) {
				t.Errorf("error = %v, want it to contain %q", err, reason)
			}
			if removed {
				t.Fatal("the refusal has removed the checkpoint")
			}
			if removed, err := tearDown(t, w, Options{Abandon: true}); !removed {
				t.Errorf("--abandon leaves the checkpoint: %v", err)
			}
		})
	}
}

func TestDeliveredConnectorIsRemoved(t *testing.T) {
	t.Parallel()
	w := deliveredWorld(t)
	removed, err := tearDown(t, w, Options{DryRun: true})
	if err != nil {
		t.Fatalf("a dry run: %v", err)
	}
	if removed {
		t.Fatal("a dry run has removed the checkpoint")
	}
	if removed, err := tearDown(t, w, Options{}); !removed {
		t.Errorf("the checkpoint is left: %v", err)
	}
}

func TestEventCommittedDuringTheConfirmationIsNoticed(t *testing.T) {
	t.Parallel()
	w := deliveredWorld(t)
	removed, err := tearDown(t, w, Options{Confirm: func(*Report) error { w.Insert(3); return nil }})
	if !fault.Is(err, fault.CodeDecisionNeeded) {
		t.Errorf("error = %v, want %s", err, fault.CodeDecisionNeeded)
	}
	if removed {
		t.Error("the checkpoint was removed")
	}
}

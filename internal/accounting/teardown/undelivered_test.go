package teardown

import (
	"context"
	"errors"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

var errReset = errors.New("connection reset")

// unreadableLog is a database whose connection breaks when it is asked for the end of its log.
type unreadableLog struct{ *accountingtest.World }

func (unreadableLog) LogEnd(context.Context) (string, error) { return "", errReset }

func TestFailedSearchForUndeliveredEventsNeedsAbandon(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*Connector, *accountingtest.World){
		"in the log": func(c *Connector, w *accountingtest.World) { c.DB = unreadableLog{w} },
		"in the tables": func(c *Connector, _ *accountingtest.World) {
			c.Bypassed = func(context.Context, checkpoint.Checkpoint) ([]string, error) { return nil, errReset }
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := deliveredWorld(t)
			conn := Connector{
				DB: w, Leaser: w, Store: w.Store, Bypassed: w.Tables().Bypassed,
				CheckStoredOwner: func(context.Context) error { return nil },
				NoteDeletion:     func(context.Context, *zap.Logger) {},
			}
			fail(&conn, w)
			o := Options{Progress: func(string) {}}
			_, err := Run(t.Context(), w.Config, conn, o, zap.NewNop())
			expect.ErrorIs(t, err, errReset)
			_, err = w.Store.Load(t.Context())
			require.NoError(t, "load the checkpoint after the refusal", err)

			o.Abandon = true
			report, err := Run(t.Context(), w.Config, conn, o, zap.NewNop())
			require.NoError(t, "teardown --abandon", err)
			expect.Contains(t, "abandoned events", report.Undelivered(), "an unknown number", errReset.Error())
		})
	}
}

// The checkpoint counts a delivered row of the next transaction. Only the connector checks that the log still has that
// transaction next, so the one row that the scan finds may be another.
func TestPartlyDeliveredTransactionNeedsAbandon(t *testing.T) {
	t.Parallel()
	w := deliveredWorld(t)
	w.Insert(3)
	saved, err := w.Store.Load(t.Context())
	require.NoError(t, "load", err)
	saved.Done = checkpoint.Done{Tx: "7", Rows: 1, ID: "public.outbox/9"}
	require.NoError(t, "save", w.Store.Save(t.Context(), saved))

	removed, err := tearDown(t, w, Options{})
	expect.Fault(t, err, fault.CodeDecisionNeeded)
	expect.Equal(t, "the checkpoint is removed", removed, false)
}

package recovery

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sortkey"
)

// restoredServer is a World whose history has forked before the checkpoint.
type restoredServer struct {
	*accountingtest.World
	code   string  // with which it rejects the checkpoint
	logged []int64 // the ids of the rows that its log has
}

// List gives the rows of the last minutes another payload than their ids have had before.
func (s restoredServer) List(ctx context.Context, what database.Listing, take func([]database.Listed) error) error {
	what.Skim = nil
	return s.World.List(ctx, what, func(rows []database.Listed) error {
		for _, row := range rows {
			if time.Since(row.Made) < time.Hour/2 {
				row.Values[row.Table.Column("payload")].Data = []byte("after the restore")
			}
		}
		return take(rows)
	})
}

func (s restoredServer) ValidatePosition(context.Context, source.Position) error {
	return fault.Position(s.code, "Run `outboxd recover`.", nil, "the server was restored")
}

func (s restoredServer) PlanRestart(context.Context, source.Position, bool) (database.Restart, error) {
	return database.Restart{From: "fake1?0"}, nil
}

func (s restoredServer) ScanLog(ctx context.Context, _ source.Position, _ string, take func([]source.Row) error) error {
	all := database.Listing{Ordered: true, Columns: func(*source.Table) (string, string, error) { return "id", "", nil }}
	return s.List(ctx, all, func(listed []database.Listed) error {
		var rows []source.Row
		for _, row := range listed {
			if slices.Contains(s.logged, row.Rank) {
				rows = append(rows, row.Row)
			}
		}
		return take(rows)
	})
}

// plan runs a recovery that accepts the loss, up to its confirmation.
func (s restoredServer) plan(t *testing.T) (*Report, error) {
	t.Helper()
	return s.run(t, "restored")
}

func (s restoredServer) run(t *testing.T, acceptGap string) (*Report, error) {
	t.Helper()
	conn := connectorOf(s.World)
	conn.DB = s
	return Run(t.Context(), s.Config, conn, Options{
		Choices:  Choices{AcceptGapReason: acceptGap, NewServer: s.code == fault.CodeForeign},
		Dir:      t.TempDir(),
		Progress: noProgress,
		Confirm:  func(*Report) error { return errPlanned },
	}, zap.NewNop())
}

// Each process of the application has a pool of ids, so event 67 precedes event 20, whose row is gone.
func TestRecoveryAsksBeforeReorderingPooledIDs(t *testing.T) {
	t.Parallel()
	for _, code := range []string{fault.CodePositionLost, fault.CodeDiverged} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			w := accountingtest.NewWorld(t)
			w.Key.Basis = sortkey.Time
			w.Age = time.Hour
			w.Insert(1)
			w.InsertUnlogged(67)
			w.Insert(20)
			w.Apply(evidence.Gap{Reason: "checkpoint set", Tables: []string{accountingtest.Outbox.String()}})
			w.Deliver()
			w.Delete(20)

			report, err := restoredServer{World: w, code: code}.plan(t)
			if !fault.Is(err, fault.CodeDecisionNeeded) {
				t.Fatalf("error = %v, want a refusal", err)
			}
			expect.Equal(t, "overtaken rows", report.Overtaken.Count, 1)
		})
	}
}

// Kafka has the events 1 and 4 of a key, and a restore undoes 4.
func TestRecoveryAfterRestoreAsksBeforeReordering(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		passedOver bool // the connector has moved past event 2
		written    int  // the id of a row that is written after the restore, or 0
		logged     []int64
		overtaken  int64
	}{
		"the table has the earlier event":    {passedOver: true, overtaken: 1},
		"the log has the earlier event":      {passedOver: true, logged: []int64{2}, overtaken: 1},
		"a new row has the later event's id": {passedOver: true, written: 4, overtaken: 1},
		"only a new row has a lower id":      {written: 3, logged: []int64{3}},
	} {
		for _, code := range []string{fault.CodeDiverged, fault.CodeForeign} {
			t.Run(name+"/"+code, func(t *testing.T) {
				t.Parallel()
				w := accountingtest.NewWorld(t)
				w.Age = time.Hour
				w.Insert(1)
				if c.passedOver {
					w.InsertUnlogged(2)
				}
				w.Insert(4)
				w.Apply(evidence.Gap{Reason: "checkpoint set", Tables: []string{accountingtest.Outbox.String()}})
				w.Deliver()
				w.Delete(4)
				if c.written != 0 {
					w.Age = 0
					w.InsertUnlogged(c.written)
				}

				report, err := restoredServer{World: w, code: code, logged: c.logged}.plan(t)
				if c.overtaken == 0 {
					if !errors.Is(err, errPlanned) {
						t.Fatalf("error = %v, want a plan", err)
					}
					return
				}
				if f := fault.As(err); f == nil || !strings.Contains(f.Fix.String(), "--allow-reorder") {
					t.Fatalf("error = %v, want a refusal that suggests --allow-reorder", err)
				}
				expect.Equal(t, "overtaken rows", report.Overtaken.Count, c.overtaken)
			})
		}
	}
}

package pipeline

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// failingTables fails a number of times. It then lists the rows 1 to 3, and finds nothing in the log.
type failingTables struct {
	sourcetest.Empty
	failures int
}

func (f *failingTables) List(_ context.Context, _ database.Listing, take func([]database.Listed) error) error {
	if f.failures > 0 {
		f.failures--
		return errors.New("the session was terminated")
	}
	var rows []database.Listed
	for _, id := range idRange(1, 3) {
		values := make([]source.Value, len(sourcetest.Table.Columns))
		values[0].Data = []byte(id)
		rows = append(rows, database.Listed{Row: source.Row{Table: sourcetest.Table, Tx: &source.Tx{}, Values: values}})
	}
	return take(rows)
}

func (*failingTables) LogEnd(context.Context) (string, error) { return "", nil }

func (*failingTables) ScanLog(context.Context, source.Position, string, func([]source.Row) error) error {
	return nil
}

func (*failingTables) CoveredTables(context.Context, source.Position) ([]string, error) {
	return []string{outbox}, nil
}

// suspectRows publishes two rows, reports that others may have bypassed the log, and opens a new session.
func (r *rig) suspectRows(db *failingTables) {
	s := r.withLedger()
	r.configure = func(c *Config) {
		c.Source, c.Positions = s, s
		c.Counted = func(*source.Table) evidence.Columns { return evidence.Columns{ID: "id"} }
		c.Tables = &evidence.Tables{
			DB: db, Counted: c.Counted, Selects: func(*source.Row) bool { return true },
			Columns: func(*source.Table) (id, created string, err error) { return "id", "", nil },
		}
	}
	r.start()
	r.insertEach("a", "a")
	r.expectExclusions(outbox, "-,-")
	s.report(database.TableStart{Table: outbox, Unknown: true, Supplement: true})
	r.source.LoseLease(false)
}

func TestInterruptedCensusIsRepeated(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.suspectRows(&failingTables{failures: 2})
		r.expectExclusions(outbox, "-,-,gap")
		if !r.engine.Status().Unpublished.Any() {
			t.Error("the loss is not reported")
		}
		_ = r.shutDown()
	})
}

func TestCensusThatKeepsFailingLeavesOnlyExistingRowsInDoubt(t *testing.T) {
	inBothModes(t, func(_ *testing.T, r *rig) {
		r.suspectRows(&failingTables{failures: 100})
		time.Sleep(sealRetryInterval)
		r.expectExclusions(outbox, "gap,gap,-")
		_ = r.shutDown()
	})
}

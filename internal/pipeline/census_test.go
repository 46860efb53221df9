package pipeline

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/source"
)

// failingTables fails a number of times, and then finds that the row with id 1 was not read.
type failingTables struct {
	Tables   // Witness is not called
	failures int
}

func (f *failingTables) Unread(context.Context, checkpoint.Checkpoint) (map[string]ledger.Unread, error) {
	if f.failures > 0 {
		f.failures--
		return nil, errors.New("the session was terminated")
	}
	found := ledger.Unread{Certain: true}
	found.Rows.Add([]byte("1"), time.Time{})
	return map[string]ledger.Unread{outbox: found}, nil
}

// suspectRows publishes two rows, reports that others may have bypassed the log, and opens a new session.
func (r *rig) suspectRows(tables Tables) {
	s := r.withLedger()
	r.configure = func(c *Config) { c.Source, c.Tables = s, tables }
	r.start()
	r.insertEach("a", "a")
	r.expectExclusions(outbox, "-,-")
	s.report(source.TableStart{Table: outbox, Unknown: true, Supplement: true})
	r.source.LoseLease(false)
}

func TestInterruptedCensusIsRepeated(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.suspectRows(&failingTables{failures: 2})
		r.expectExclusions(outbox, "gap,-,-")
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

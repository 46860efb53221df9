package purge

import (
	"testing"
	"time"
)

func TestDeletionsAreSmallButKeepUp(t *testing.T) {
	for _, c := range []struct {
		name     string
		rows     int
		tables   int
		caughtUp bool
		maxBatch int
		within   time.Duration // the sum of the pauses
	}{
		{"a few rows", 15, 1, true, minWorkerBatch, statementPause},
		{"1,000 rows a second", 10_000, 1, true, 30, lightSpread},
		{"5,000 rows a second", 25_000, 1, true, 130, heavySpread},
		{"many tenants", 10_000, 1000, true, 30, lightSpread},
		{"a backlog", workerWindow, 1, false, maxWorkerBatch, catchUpSpread},
	} {
		pace := paceDeletions(c.rows, c.tables, c.caughtUp)
		if pace.batchSize > c.maxBatch {
			t.Errorf("%s: batches of %d rows, want at most %d", c.name, pace.batchSize, c.maxBatch)
		}
		if pauses := pace.pause * time.Duration((c.rows-1)/pace.batchSize+c.tables-1); pauses > c.within {
			t.Errorf("%s: the pauses take %s, want at most %s", c.name, pauses, c.within)
		}
	}
}

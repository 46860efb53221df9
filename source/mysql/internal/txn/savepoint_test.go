package txn

import (
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// The binlog does not show that a savepoint is released. The test is not parallel, because it measures the heap.
//
//test:tier norace
func TestEarlierValuesOfAnEventCountTowardsTheBuffer(t *testing.T) {
	const updates, step = 1000, 60
	row := func(n int) wire {
		return binlogtest.OutboxRow(1, strings.Repeat("x", n*step), binlogtest.SmallJSON(1), "a")
	}
	appendToEvent := func(limit int) (*Decoder, *binlogtest.Log) {
		cfg := testConfig(inFile)
		cfg.BufferLimit = limit
		l, d := &binlogtest.Log{Offset: 4}, newTestDecoder(cfg, position.StartExactly(inFile))
		mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), l.Insert(77, 4, row(0)))
		for n := range updates {
			mustFeed(t, d, l.Query("SAVEPOINT `s"+strconv.Itoa(n)+"`"), updateOf(l, row(n), row(n+1)))
		}
		return d, l
	}
	requireSteps := func(d *Decoder, want int) {
		b, released := d.NextBatch()
		require.Equal(t, "the row is released", released, true)
		expect.Equal(t, "the updates in the row", len(b.Rows[0].Values[1].Data)/step, want)
	}

	const limit = 1 << 20
	expect.Retains(t, 3*limit, func(measure func()) {
		d, l := appendToEvent(limit)
		measure()
		mustFeed(t, d, l.Query("ROLLBACK TO `s998`"), l.XID())
		requireSteps(d, 998)
	})

	d, l := appendToEvent(limit)
	expect.Fault(t, feed(d, l.Query("ROLLBACK TO `s1`"), l.XID()), fault.CodePublicationLost)

	d, l = appendToEvent(64 * limit) // the printed fix
	mustFeed(t, d, l.Query("ROLLBACK TO `s1`"), l.XID())
	requireSteps(d, 1)
}

package week

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A recovery does not compare the old rows with Kafka. It must notice an unpublished one among them all the same.
func TestRowsAmongTheOldAreFound(t *testing.T) {
	var all []Scenario
	for _, database := range Databases {
		for _, shape := range Shapes {
			all = append(all, Scenario{database, shape, Dated})
		}
	}
	for _, s := range harness.SelectCases(all, Scenario{"postgres", Serial, Dated}) {
		t.Run(s.String(), func(t *testing.T) {
			t.Parallel()
			const rows, partlyPurged, old = 45_000, OldRows + 200, 15_000
			StartServer(t, s, rows)
			o := New(t, s, Size{Rows: rows})

			for i, besideDeleted := range []bool{false, true} {
				for _, row := range []int{partlyPurged + 10*i, old + 10*i} {
					id := o.plant(t, row, "aggregate_id")
					if besideDeleted { // the number of rows is then right
						o.exec(t, "DELETE FROM outbox WHERE created_at = '%s'", sqlTime(o.createdAt(row+1)))
					}
					o.db.LosePosition(t)
					what := fmt.Sprintf("row %d, beside a deleted one: %t", row, besideDeleted)
					if s.hasCommitTimestamps() { // they show that the row has committed after the others of its key
						o.expectOneRecovered(t, what)
						continue
					}
					o.expectStop(t, what)
					o.exec(t, "DELETE FROM outbox WHERE id = %s", id)
				}
			}

			// Without a later event of its key, the row is published.
			o.plant(t, old+2000, "'planted'")
			o.db.LosePosition(t)
			expect.Equal(t, "the key", o.expectOneRecovered(t, "a new key"), "planted")
		})
	}
}

// plant commits a row that has the creation time of a row of the history, and an id from that time. aggregate is an SQL
// expression over the columns of that row. plant returns the id as a literal.
func (o *Outbox) plant(t *testing.T, row int, aggregate string) (id string) {
	t.Helper()
	switch {
	case o.Shape != UUID:
		id = fmt.Sprint(o.number(t, `SELECT id + 1 FROM outbox a
			WHERE id >= %s AND NOT EXISTS (SELECT 1 FROM outbox WHERE id = a.id + 1) ORDER BY id LIMIT 1`, o.idAt(t, o.createdAt(row))))
	case o.isPostgres():
		id = fmt.Sprintf("'%032x'", row)
	default:
		id = fmt.Sprintf("0x%032x", row)
	}
	o.exec(t, `INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload, created_at)
		SELECT %s, aggregate_type, %s, 'planted', payload, created_at FROM outbox WHERE created_at = '%s'`,
		id, aggregate, sqlTime(o.createdAt(row)))
	return id
}

// expectStop starts the connector, which must leave the recovery to an operator because of the order.
func (o *Outbox) expectStop(t *testing.T, what string) {
	t.Helper()
	before := o.events.written(t)
	p := o.start(t, purgeAfter(o.age+day))
	require.Equal(t, what+": exit code", p.Wait(t), 3)
	expect.Contains(t, what+": the log", p.Log(), "later events of the same key")
	expect.Equal(t, what+": records", o.events.written(t), before)
}

// expectOneRecovered starts the connector, which must recover exactly one event, and returns that event's key.
func (o *Outbox) expectOneRecovered(t *testing.T, what string) (key string) {
	t.Helper()
	ends := o.events.ends(t)
	p := o.start(t, purgeAfter(o.age+day))
	p.WaitLog(t, "recovered from a lost position", 0)
	p.Stop(t)
	records := o.events.readFrom(t, ends)
	require.Equal(t, what+": recovered records", len(records), 1)
	return string(records[0].Key)
}

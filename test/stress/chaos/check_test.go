package chaos

import (
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/stored"
)

// tableRows holds rows of each table.
type tableRows map[*table][]checker.Event

// settle repairs the connectors while the writers continue, then stops the writers and checks the round's rows.
func (r *run) settle() {
	start := time.Now()
	r.logStandbySnapshot()
	r.awaitNewRow()
	r.totals.slowestReturn = max(r.totals.slowestReturn, time.Since(start))
	rows := r.drain()
	r.awaitSearches(r.permanent...)
	for _, c := range r.connectors() {
		r.checkRound(c, rows)
		r.checkOffsets(c)
	}
	for _, c := range r.permanent {
		c.resident.sample(r.t)
		r.history.record(c.resident.name, fmt.Sprint("resources ", c.resident.samples[len(c.resident.samples)-1]))
	}
	for tb, events := range rows {
		for _, e := range events {
			tb.checked = max(tb.checked, rowID(e.ID))
		}
	}
	r.observe()
}

// awaitNewRow commits a row, and waits until it is delivered and all instances are healthy.
func (r *run) awaitNewRow() {
	r.awaitDelivery("a row committed after the faults is delivered", false, r.commitRow(r.outbox))
}

// commitRow commits one event, and returns it.
func (r *run) commitRow(tb *table) tableRows {
	insert, key := tb.insertSQL(0)
	r.exec(insert)
	return tableRows{tb: slices.DeleteFunc(r.newRows(tb), func(e checker.Event) bool { return string(e.Key) != key })}
}

// drain stops the writers, waits until the connectors are idle, and returns the round's rows.
func (r *run) drain() tableRows {
	r.stopWriters()
	r.logStandbySnapshot()
	rows := tableRows{}
	for _, tb := range r.tables() {
		rows[tb] = r.newRows(tb)
	}
	r.awaitDelivery("all rows are delivered and checkpointed", true, rows)
	return rows
}

func (r *run) awaitDelivery(what string, idle bool, rows tableRows) {
	pending := map[*connector][]checker.Event{}
	for _, c := range r.connectors() {
		pending[c] = c.events(rows)
	}
	r.awaitOrExplain(what, func() bool {
		done := true
		for _, c := range r.connectors() {
			pending[c] = slices.DeleteFunc(pending[c], c.tail.Has)
			done = done && len(pending[c]) == 0
		}
		return r.operate(idle) && done
	}, func() {
		for c, events := range pending {
			if len(events) > 0 {
				r.history.printf("%s lacks %d events, such as %s", c.name, len(events), &events[0])
			}
		}
	})
}

// events returns the events that the connector must publish for rows.
func (c *connector) events(rows tableRows) (events []checker.Event) {
	for _, tb := range c.tables {
		events = append(events, rows[tb]...)
	}
	for i := range events {
		events[i].Topic = c.name + "." + events[i].Topic
	}
	return events
}

// checkRound compares the round's rows with the records that have arrived since the last check.
func (r *run) checkRound(c *connector, rows tableRows) {
	events, records, late := c.events(rows), c.withoutUndone(c.tail.Take()), 0
	records = slices.DeleteFunc(records, func(rec checker.Record) bool {
		old := rowID(rec.ID()) <= c.tableOf(rec).checked // checkTopics proves that it is a duplicate
		if old {
			late++
		}
		return old
	})
	for _, rec := range records {
		if earliest := r.round.notBefore[string(rec.Key)]; rec.Timestamp.Before(earliest) {
			r.fail("%s: Kafka may delete %s too soon: its timestamp is %v, before %v", c.name, &rec, rec.Timestamp.UTC(), earliest.UTC())
		}
	}
	report := checker.Check(events, records)
	duplicates := report.Duplicates.Count + late
	r.history.printf("%s: %d rows, %d duplicates", c.name, len(events), duplicates)
	c.rows, c.duplicates = c.rows+len(events), c.duplicates+duplicates
	c.repairs, c.newServer, c.newTable = 0, false, false

	c.mu.Lock()
	onlyUnsaved := c.tookOver && late == 0 // each round ends with all its rows saved
	allowed := (c.mayDuplicate || onlyUnsaved) && c.delivery == atLeastOnce
	c.mayDuplicate, c.tookOver = false, false
	c.mu.Unlock()
	if !report.OK() || (duplicates > 0 && !allowed) {
		r.fail("%s: the topics do not match the table (duplicates allowed: %v; %d records of earlier rounds):\n%s", c.name, allowed, late, report)
	}
}

// checkOffsets requires that an idle connector has stored no break, because no fault makes Kafka lose a record. A permanent
// one must have stored ends, or else it could not have found a break.
func (r *run) checkOffsets(c *connector) {
	offsets := stored.Load(r.t, map[string]string{"OUTBOXD_NAME": c.name, "OUTBOXD_CHECKPOINT": "kafka:" + c.checkpointTopic()})
	r.history.printf("%s: ends %v", c.name, offsets.Ends)
	if offsets.HasBreak {
		r.fail("%s has stored a break, although Kafka has lost nothing", c.name)
	}
	if c != r.guest && len(offsets.Ends) == 0 {
		r.fail("%s has stored no ends", c.name)
	}
}

// withoutUndone removes the records of rows that a failover lost. Published events cannot be recalled.
func (c *connector) withoutUndone(records []checker.Record) []checker.Record {
	return slices.DeleteFunc(records, func(rec checker.Record) bool { return c.tableOf(rec).undone[string(rec.ID())] })
}

// checkTopics compares all committed rows with the topics, as a new consumer reads them, and returns the records.
func (r *run) checkTopics(c *connector) []checker.Record {
	rows := tableRows{}
	for _, tb := range c.tables {
		rows[tb] = r.rowsAfter(tb, 0)
	}
	records := c.withoutUndone(harness.RecordsAt(r.t, c.level, c.topics...))
	report := checker.Check(c.events(rows), records)
	r.history.printf("%s: %s", c.name, report.Summary())
	checker.Require(r.t, report, c.duplicates)
	return records
}

// verify requires that outboxd verify finds no difference either.
func (r *run) verify(c *connector) { r.mustSucceed(c.resident, "verify", "--allow-repeats") }

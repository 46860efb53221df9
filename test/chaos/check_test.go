package chaos

import (
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
)

// settle repairs the connectors while the writers continue, then stops the writers and checks the round's rows.
func (r *run) settle() {
	start := time.Now()
	r.logStandbySnapshot()
	marker := r.insert(0)
	r.awaitDelivery("a row committed after the faults is delivered", false,
		slices.DeleteFunc(r.newRows(), func(e checker.Event) bool { return string(e.Key) != marker }))
	r.totals.slowestReturn = max(r.totals.slowestReturn, time.Since(start))
	r.stopWriters()
	r.logStandbySnapshot()
	rows := r.newRows()
	r.awaitDelivery("all rows are delivered and checkpointed", true, rows)
	for _, c := range r.connectors {
		r.checkRound(c, rows)
		c.resident.sample(r.t)
		r.history.record(c.resident.name, fmt.Sprint("resources ", c.resident.samples[len(c.resident.samples)-1]))
	}
	for _, e := range rows {
		r.checked = max(r.checked, rowID(e.ID))
	}
	r.observe()
}

func (r *run) awaitDelivery(what string, idle bool, rows []checker.Event) {
	pending := map[*connector][]checker.Event{}
	for _, c := range r.connectors {
		pending[c] = c.events(rows)
	}
	r.await(what, func() bool {
		done := true
		for _, c := range r.connectors {
			pending[c] = slices.DeleteFunc(pending[c], c.tail.Has)
			done = done && len(pending[c]) == 0
		}
		return r.operate(idle) && done
	})
}

// events returns the events that the connector must publish for rows.
func (c *connector) events(rows []checker.Event) []checker.Event {
	events := slices.Clone(rows)
	for i := range events {
		events[i].Topic = c.delivery + "." + events[i].Topic
	}
	return events
}

// checkRound compares the round's rows with the records that have arrived since the last check.
func (r *run) checkRound(c *connector, rows []checker.Event) {
	records, late := r.withoutUndone(c.tail.Take()), 0
	records = slices.DeleteFunc(records, func(rec checker.Record) bool {
		old := rowID(rec.ID()) <= r.checked // checkTopics proves that it is a duplicate
		if old {
			late++
		}
		return old
	})
	report := checker.Check(c.events(rows), records)
	duplicates := report.Duplicates.Count + late
	r.history.printf("%s: %d rows, %d duplicates", c.delivery, len(rows), duplicates)
	c.rows, c.duplicates, c.repairs = c.rows+len(rows), c.duplicates+duplicates, 0

	c.mu.Lock()
	allowed := c.mayDuplicate && c.delivery == atLeastOnce
	c.mayDuplicate = false
	c.mu.Unlock()
	if !report.OK() || duplicates > 0 && !allowed {
		r.fail("%s: the topics do not match the table (duplicates allowed: %v; %d records of earlier rounds):\n%s", c.delivery, allowed, late, report)
	}
}

// withoutUndone removes the records of rows that a failover lost. Published events cannot be recalled.
func (r *run) withoutUndone(records []checker.Record) []checker.Record {
	return slices.DeleteFunc(records, func(rec checker.Record) bool { return r.undone[string(rec.ID())] })
}

// checkTopics compares the whole table with the topics, as a new consumer reads them.
func (r *run) checkTopics(c *connector) {
	report := checker.Check(c.events(r.rowsAfter(0)), r.withoutUndone(harness.RecordsAt(r.t, c.level, c.topics...)))
	r.history.printf("%s: %s", c.delivery, report.Summary())
	checker.Require(r.t, report, c.duplicates)
}

// verify requires that outboxd verify finds no difference either.
func (r *run) verify(c *connector) {
	if p := r.command(c.resident, "verify", "--allow-repeats"); p.Wait(r.t) != 0 {
		r.t.Errorf("%s: verify disagrees:\n%s%s", c.delivery, p.Stdout(), p.Log())
	}
}

package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// table is an outbox table, and what the checks know about it.
type table struct {
	name       string
	journal    string   // the table that has every committed row: itself, unless it is purged
	types      []string // its aggregate types; no other table of its connector has them
	aggregates int
	checked    int64           // rows up to this id were checked in earlier rounds
	undone     map[string]bool // ids of the rows that a failover lost
}

func newTable(name string, types ...string) *table {
	return &table{name: name, journal: name, types: types, aggregates: 500, undone: map[string]bool{}}
}

// tables returns the tables that have writers.
func (r *run) tables() []*table {
	if r.guest == nil {
		return []*table{r.outbox}
	}
	return append([]*table{r.outbox}, r.guest.tables...)
}

// tableOf returns the table whose events go to a record's topic. Only a phantom can have none.
func (c *connector) tableOf(rec checker.Record) *table {
	for _, tb := range c.tables {
		if slices.Contains(tb.types, rec.Topic[len(c.name+"."):]) {
			return tb
		}
	}
	return newTable("")
}

func (c *connector) hasUndoneRows() bool {
	return slices.ContainsFunc(c.tables, func(tb *table) bool { return len(tb.undone) > 0 })
}

// newRows returns the primary's rows that no round has checked yet. Their topics lack the connector's prefix.
func (r *run) newRows(tb *table) []checker.Event { return r.rowsAfter(tb, tb.checked) }

func (r *run) rowsAfter(tb *table, id int64) []checker.Event {
	rows := checker.Outbox
	rows.Name, rows.Topic = fmt.Sprintf("(SELECT * FROM %s WHERE id > %d) AS outbox", tb.journal, id), ""
	return r.primary.CommittedEvents(r.t, rows)
}

func rowID(id []byte) int64 {
	n, _ := strconv.ParseInt(string(id), 10, 64)
	return n
}

// insertSQL returns a statement that inserts the only event of a new aggregate, with about size bytes that do not compress.
func (tb *table) insertSQL(size int) (statement, key string) {
	key = harness.Unique("single-")
	fill := make([]byte, size)
	for i := range fill {
		fill[i] = byte('a' + rand.IntN(26))
	}
	return fmt.Sprintf(`INSERT INTO %s (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', '%s', 'made', '{"seq": 1, "fill": "%s"}')`,
		tb.name, tb.types[0], key, fill), key
}

// insertWithIDSQL returns a statement that inserts the only event of a new aggregate into the table or a relative of it.
func (tb *table) insertWithIDSQL(into string, id int64) string {
	return fmt.Sprintf(`INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, payload) VALUES (%d, '%s', 'single-%[2]d', 'made', '{"seq": 1}')`,
		into, id, tb.types[0])
}

// insert commits an event to the outbox table as in insertSQL.
func (r *run) insert(size int) (key string) {
	statement, key := r.outbox.insertSQL(size)
	r.exec(statement)
	return key
}

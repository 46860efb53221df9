package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// BenchmarkTenants publishes the same backlog from one table and from 1,000, with the checkpoint in Kafka.
// Each transaction has ten events, and goes to the next table.
func BenchmarkTenants(b *testing.B) {
	for _, service := range []string{"postgres", "mysql"} {
		b.Run(service, func(b *testing.B) {
			one, oneBacklog := newTenants(b, service, byOneTable, 1)
			many, manyBacklog := newTenants(b, service, byManyTables, 1000)
			for round := range *rounds {
				record(b, round, oneBacklog.drain(b, one))
				record(b, round, manyBacklog.drain(b, many))
			}
		})
	}
}

// createTenants creates n tables beside the outbox, and returns the settings for them. A single one is configured by its name.
func createTenants(b *testing.B, db harness.Database, n int) outboxd {
	b.Helper()
	settings := outboxd{"OUTBOXD_TABLES": "outbox,outbox_*"}
	if n == 1 {
		settings["OUTBOXD_TABLES"] = "outbox,outbox_0"
	}
	for i := range n {
		if db.Dialect() == load.MySQL {
			execf(b, db, "CREATE TABLE outbox_%d LIKE outbox", i)
		} else {
			execf(b, db, "CREATE TABLE outbox_%d (LIKE outbox INCLUDING ALL); GRANT SELECT ON outbox_%[1]d TO cdc", i)
		}
	}
	if db.Dialect() == load.Postgres {
		settings["OUTBOXD_POSTGRES_PUBLICATION"] = "everything"
		execf(b, db, "CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = 'insert', publish_via_partition_root = true)")
	}
	return settings
}

// newTenants returns a relay and its backlog.
func newTenants(b *testing.B, service, label string, n int) (*contender, *backlog) {
	b.Helper()
	db := newDatabase(b, service)
	settings := createTenants(b, db, n)
	relay := newContender(b, db, label, settings)
	relay.relay = kafkaCheckpoint{settings}

	rows, padding := make([]string, 10), strings.Repeat("x", 250)
	for tx := range *events / len(rows) {
		for i := range rows {
			seq := tx*len(rows) + i
			rows[i] = fmt.Sprintf(`(%s, '%s', 'agg-%d', 'created', '{"seq": %d, "fill": "%s"}')`, uuid(db), backlogType, seq%aggregates, seq, padding)
		}
		execf(b, db, "INSERT INTO outbox_%d VALUES %s", tx%n, strings.Join(rows, ", "))
	}
	l := &backlog{workload: "tenants-" + service, partitions: partitions}
	for i := range n {
		table := checker.Debezium
		table.Name = fmt.Sprint("outbox_", i)
		l.events = append(l.events, db.CommittedEvents(b, table)...)
	}
	l.n = len(l.events)
	return relay, l
}

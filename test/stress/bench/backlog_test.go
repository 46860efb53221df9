package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	partitions = 6
	aggregates = 10_000
)

// backlog is a set of committed events that each contender publishes in turn.
type backlog struct {
	workload   string
	n          int
	events     []checker.Event // expected events; nil skips the comparison
	partitions int32           // of the topic
	prefix     string          // of topics that all runs share; if empty, each run gets new ones
}

// BenchmarkPostgresBacklog publishes 500,000 events that were committed one per transaction.
func BenchmarkPostgresBacklog(b *testing.B) {
	all := newContenders(b, newPostgres(b))
	compare(b, "postgres-backlog", append(all, all[0].exactlyOnce(nil), all[0].with(byRerun, nil)), backlogShape{n: *events, perTx: 1})
}

// BenchmarkMySQLBacklog does the same on MySQL.
func BenchmarkMySQLBacklog(b *testing.B) {
	db := newDatabase(b, "mysql")
	all := newContenders(b, db)
	secure := all[0].with(byTLS, outboxd{"OUTBOXD_SOURCE_URL": db.URL("cdc") + "?ssl-mode=REQUIRED"})
	compare(b, "mysql-backlog", append(all, secure), backlogShape{n: *events, perTx: 1})
}

// BenchmarkPostgresBatched publishes 500,000 events that were committed ten per transaction.
func BenchmarkPostgresBatched(b *testing.B) {
	compare(b, "postgres-batched", newContenders(b, newPostgres(b)), backlogShape{n: *events, perTx: 10})
}

// BenchmarkMySQLBatched does the same on MySQL.
func BenchmarkMySQLBatched(b *testing.B) {
	compare(b, "mysql-batched", newContenders(b, newDatabase(b, "mysql")), backlogShape{n: *events, perTx: 10})
}

// BenchmarkPostgresNeighbor publishes 100,000 events from a log that has 20 writes to other tables for each.
func BenchmarkPostgresNeighbor(b *testing.B) { compareWithNeighbor(b, "postgres") }

// BenchmarkMySQLNeighbor does the same on MySQL.
func BenchmarkMySQLNeighbor(b *testing.B) { compareWithNeighbor(b, "mysql") }

func compareWithNeighbor(b *testing.B, service string) {
	b.Helper()
	db := newDatabase(b, service)
	writes := createNeighbor(b, db)
	compare(b, service+"-neighbor", newContenders(b, db), backlogShape{n: *events / 5, perTx: 1, before: writes})
}

func newDatabase(b *testing.B, service string) harness.Database {
	b.Helper()
	db := harness.NewDatabase(b, service)
	db.CreateOutbox(b, harness.Debezium)
	if m, ok := db.(*harness.MySQL); ok { // a dump by GTID reads its first file from the start
		m.Exec(b, "FLUSH BINARY LOGS")
	}
	return db
}

func newPostgres(b *testing.B) *harness.Postgres {
	b.Helper()
	return newDatabase(b, "postgres").(*harness.Postgres)
}

// compare commits a backlog, and measures the raw reader and every contender once per round.
func compare(b *testing.B, workloadName string, all []*contender, shape backlogShape) {
	b.Helper()
	db := all[0].db
	readLog := newRawReader(b, all[0], shape.n)
	fill(b, db, shape)
	l := newBacklog(b, workloadName, db)
	l.warmUp(b, all[0])
	for round := range *rounds {
		newServerMeter(b, db).awaitQuiet()
		record(b, round, Sample{Workload: l.workload, Program: byRawReader, Events: l.n, Elapsed: readLog().Seconds()})
		for _, c := range all {
			record(b, round, l.drain(b, c))
		}
	}
}

func newBacklog(b *testing.B, workloadName string, db harness.Database) *backlog {
	b.Helper()
	l := &backlog{workload: workloadName, events: backlogEvents(b, db), partitions: partitions}
	l.n = len(l.events)
	return l
}

// backlogEvents returns the committed events, without the markers.
func backlogEvents(b *testing.B, db harness.Database) []checker.Event {
	b.Helper()
	events := db.CommittedEvents(b, checker.Debezium)
	return slices.DeleteFunc(events, func(e checker.Event) bool { return strings.HasSuffix(e.Topic, markerType) })
}

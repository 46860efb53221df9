package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// benchmarkDatabasePauses takes both databases through each event at the same time.
func benchmarkDatabasePauses(b *testing.B) {
	harness.Disposable(b, services()...)
	b.Run("return", benchmarkDatabaseReturn)
	b.Run("switchover", benchmarkSwitchover)
}

func benchmarkDatabaseReturn(b *testing.B) {
	var all lanes
	for _, service := range services() {
		s := newStream(b, newSerialOutbox(b, service))
		all = append(all, s.lanes(s.startConnectors(nil)...)...)
		if service == "postgres" && !*skipDebezium {
			all = append(all, s.startDebezium().lane)
		}
	}
	for round := range *rounds {
		recordPauses(b, round, all.measure(b, event{
			workload: databasePauses, name: namedByDatabase(databaseReturn), calm: serverCalm, extra: 15 * time.Second,
			cause: func() {
				for _, service := range services() {
					harness.Ctl(b, "stop", service)
				}
				time.Sleep(7*time.Second + stagger(round)) // long enough for a backoff to reach its maximum
				// MySQL is first, because its start would take the processors from the programs that return to Postgres.
				for _, service := range slices.Sorted(slices.Values(services())) {
					harness.Ctl(b, "start", service)
				}
			},
		}))
	}
}

// pair is a primary and its standby.
type pair interface {
	// prepare waits until a switchover needs no recovery.
	prepare(b *testing.B)
	switchOver(b *testing.B)
	// restore makes the former primary the standby.
	restore(b *testing.B)
}

func benchmarkSwitchover(b *testing.B) {
	var all lanes
	var pairs []pair
	for _, service := range services() {
		primary := newSerialOutbox(b, service)
		var standby harness.Database
		settings := outboxd{}
		switch db := primary.(type) {
		case *harness.Postgres:
			p := &postgresPair{db, db.Standby(b)}
			settings["OUTBOXD_POSTGRES_FAILOVER_SLOT"] = "true"
			standby, pairs = p.standby, append(pairs, p)
		case *harness.MySQL:
			p := &mysqlPair{db, db.Standby(b)}
			p.standby.Exec(b, "SET GLOBAL super_read_only = ON") // the writer is an administrator
			standby, pairs = p.standby, append(pairs, p)
		}
		settings["OUTBOXD_SOURCE_URL"] = strings.Replace(primary.URL("cdc"), primary.Addr(), primary.Addr()+","+standby.Addr(), 1)
		s := newStream(b, primary, standby)
		all = append(all, s.lanes(s.startConnectors(settings)...)...)
	}
	for round := range *rounds {
		for _, p := range pairs {
			if round > 0 {
				p.restore(b)
			}
			p.prepare(b)
		}
		time.Sleep(stagger(round))
		recordPauses(b, round, all.measure(b, event{
			workload: databasePauses, name: namedByDatabase(switchover), calm: serverCalm,
			cause: func() {
				for _, p := range pairs {
					p.switchOver(b)
				}
			},
		}))
	}
}

type postgresPair struct{ primary, standby *harness.Postgres }

func (p *postgresPair) prepare(b *testing.B) {
	// The standby was copied without this setting, so it waits for nobody once it is promoted.
	p.primary.Exec(b, "ALTER SYSTEM SET synchronized_standby_slots = 'standby'")
	p.primary.Exec(b, "SELECT pg_reload_conf()")
	const slots = "SELECT count(*) FROM pg_replication_slots WHERE failover AND NOT temporary AND invalidation_reason IS NULL"
	harness.Eventually(b, "the standby has the slots", func() bool {
		p.primary.Exec(b, "SELECT pg_log_standby_snapshot()")
		return p.standby.Int(b, slots+" AND synced") == p.primary.Int(b, slots)
	})
}

func (p *postgresPair) switchOver(b *testing.B) {
	harness.Ctl(b, "stop", p.primary.Service())
	p.primary, p.standby = p.standby, p.primary
	p.primary.Promote(b)
}

func (p *postgresPair) restore(b *testing.B) { p.primary.RebuildStandby(b, p.standby) }

type mysqlPair struct{ primary, standby *harness.MySQL }

func (p *mysqlPair) prepare(b *testing.B) { p.primary.WaitForStandby(b, p.standby) }

// switchOver leaves the former primary running, so its clients keep their connections.
func (p *mysqlPair) switchOver(b *testing.B) {
	p.primary.Exec(b, "SET GLOBAL super_read_only = ON")
	p.primary.WaitForStandby(b, p.standby)
	p.primary, p.standby = p.standby, p.primary
	p.primary.Promote(b)
}

func (p *mysqlPair) restore(b *testing.B) { p.standby.Follow(b, p.primary) }

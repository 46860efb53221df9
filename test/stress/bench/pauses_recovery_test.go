package main

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/outboxd/outboxd/test/support/harness"
)

// benchmarkRecoveryPauses measures the pauses that could depend on the size of a table. The programs take turns.
func benchmarkRecoveryPauses(b *testing.B) {
	for _, service := range services() {
		b.Run(service, func(b *testing.B) {
			harness.Disposable(b, service)
			b.Run("small", func(b *testing.B) {
				rows := 2 * *events / 5
				recoverGaps(b, newFilledStream(b, service, rows), rows)
			})
			b.Run("large", func(b *testing.B) {
				rows := 4 * *events
				s := newFilledStream(b, service, rows)
				b.Run("first-start", func(b *testing.B) { startWithNow(b, s, rows) })
				b.Run("gap", func(b *testing.B) { recoverGaps(b, s, rows) })
			})
		})
	}
}

func newFilledStream(b *testing.B, service string, rows int) *stream {
	b.Helper()
	db := newSerialOutbox(b, service)
	insertRows(b, db, rows)
	switch db := db.(type) { // otherwise the server would do this during a measurement
	case *harness.Postgres:
		db.Exec(b, "VACUUM (ANALYZE) outbox")
		db.Exec(b, "CHECKPOINT")
	case *harness.MySQL:
		db.Exec(b, "ANALYZE TABLE outbox")
		db.PurgeLogs(b)
	}
	return newStream(b, db)
}

// tableBuilds omits the release's exactly-once mode. It reads a table in the same way, and would double the time.
func tableBuilds(b *testing.B) []build {
	b.Helper()
	return slices.DeleteFunc(builds(b), func(bd build) bool { return bd.program == byReleaseExactlyOnce })
}

func sitsOut(program string, round int) bool { return !isCurrent(program) && round >= *slowRounds }

func withRows(name string, rows int) string {
	return fmt.Sprintf("%s, %s rows", name, formatNumber(float64(rows)))
}

// recoverGaps publishes the table once with each build. In each round, each loses its position while it is down for a second.
func recoverGaps(b *testing.B, s *stream, rows int) {
	b.Helper()
	var connectors []*connector
	for _, bd := range tableBuilds(b) {
		c := s.newConnector(b, bd, outboxd{"OUTBOXD_START": "snapshot", "OUTBOXD_ON_LOST_POSITION": "recover"})
		c.active = harness.Start(b, c.command)
		harness.Eventually(b, "the table is published", func() bool {
			time.Sleep(250 * time.Millisecond)
			var records int64
			endOffsets(b, c.prefix+backlogType).Each(func(o kadm.ListedOffset) { records += o.Offset })
			return records >= int64(rows)
		})
		c.watch(b, backlogType)
		c.join(b)
		connectors = append(connectors, c)
	}
	s.lanes(connectors...).settle(serverCalm, time.Now().Add(*pauseLimit))
	for round := range *rounds {
		for _, c := range connectors {
			if sitsOut(c.program, round) {
				continue
			}
			var down time.Duration
			samples := s.lanes(c).measure(b, event{
				workload: recoveryPauses, name: namedByDatabase(withRows(autoRecovery, rows)), calm: instanceCalm,
				extra: 2 * time.Minute, // the next turn has to wait for the recovery anyway
				cause: func() {
					c.active.Stop(b)
					stopped := time.Now()
					c.losePosition(b)
					down = time.Since(stopped)
					c.active = harness.Start(b, c.command)
				},
			})
			c.active.WaitLog(b, "recovered from a lost position", 0)
			// The producer has not paused, so the time for which the connector was stopped serves as the reference.
			samples[0].Pause, samples[1].Reference = down.Seconds(), down.Seconds()
			recordPauses(b, round, samples)
		}
	}
}

// losePosition takes a second. The other connectors keep their positions, because they go on reading.
func (c *connector) losePosition(b *testing.B) {
	b.Helper()
	db, isMySQL := c.stream.db.(*harness.MySQL)
	if !isMySQL {
		time.Sleep(time.Second)
		c.dropSlot(b)
		return
	}
	time.Sleep(100 * time.Millisecond)
	db.Exec(b, "FLUSH BINARY LOGS")
	_, newest := db.LogFiles(b)
	time.Sleep(900 * time.Millisecond)
	harness.Eventually(b, "the binlogs are purged", func() bool {
		db.Exec(b, "PURGE BINARY LOGS TO '"+newest+"'")
		oldest, _ := db.LogFiles(b)
		return oldest == newest
	})
}

func (c *connector) dropSlot(b *testing.B) {
	b.Helper()
	harness.Eventually(b, "the slot is dropped", func() bool {
		_, err := c.stream.db.SQL().ExecContext(b.Context(), "SELECT pg_drop_replication_slot($1)", c.slot())
		return err == nil
	})
}

// startWithNow times new connectors from the start of the process until the reader has an event.
func startWithNow(b *testing.B, s *stream, rows int) {
	b.Helper()
	for round := range *rounds {
		for _, bd := range tableBuilds(b) {
			if sitsOut(bd.program, round) {
				continue
			}
			c := s.newConnector(b, bd, nil)
			c.watch(b, backlogType)
			began, p := time.Now(), harness.Start(b, c.command)
			took := c.join(b).Sub(began)
			p.Stop(b)
			if db, ok := s.db.(*harness.Postgres); ok { // or the next connector would look like this one with a new name
				c.dropSlot(b)
				db.Exec(b, "DROP PUBLICATION "+c.slot())
			}
			record(b, round, Sample{
				Workload: recoveryPauses, Case: onDatabase(withRows(firstStart, rows), s.db.Service()), Program: bd.program, Server: s.server, Pause: took.Seconds(),
			})
		}
	}
}

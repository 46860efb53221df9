package e2e

import (
	"context"
	"database/sql"
	"sync"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/harness"
)

const mebibyte = 1 << 20

// The slot of an idle outbox retains little WAL while other tables and databases are busy, also after a restart.
func TestIdleOutboxOnABusyServer(t *testing.T) {
	eachExclusive(t, postgresOnly, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		db := s.db.(*harness.Postgres)
		p := s.startActive()
		s.commit(10)
		s.waitDelivered()
		s.exec("CREATE TABLE busy (filler TEXT)")
		other := harness.NewPostgres(t, at.service)
		other.Exec(t, "CREATE TABLE busy (filler TEXT)")

		var most int64
		for range 10 { // unrelated activity may delay the position briefly
			harness.Eventually(t, "the confirmed LSN has caught up", func() bool { return kept(t, db, "confirmed_flush_lsn") < 32*mebibyte })
			confirmed := watched(t, db, "confirmed_flush_lsn")
			for i := range harness.Repetitions(15, 50) {
				in := db.SQL()
				if i%2 == 1 {
					in = other.SQL()
				}
				if _, err := in.ExecContext(t.Context(), "INSERT INTO busy SELECT repeat(md5(i::text), 32) FROM generate_series(1, 9500) i"); err != nil { // 10 MiB
					t.Fatal(err)
				}
			}
			if most = confirmed(); most <= 64*mebibyte {
				break
			}
		}
		if most > 64*mebibyte {
			t.Errorf("confirmed_flush_lsn lagged by %d MiB, want at most 64", most/mebibyte)
		} else {
			t.Logf("confirmed_flush_lsn lagged by at most %d MiB", most/mebibyte)
		}
		s.releases(db, "after the writes")

		p.Stop(t)
		for range 10 {
			s.exec("INSERT INTO busy SELECT repeat(md5(i::text), 32) FROM generate_series(1, 9500) i")
		}
		p = s.startActive()
		s.releases(db, "after a restart")
		s.commit(10)
		s.finish(p, "idle on a busy server", 0)
	})
}

// waitWALReleased waits until the slot's restart_lsn catches up. That needs a running-transactions record, which the
// server logs every 15 s.
func (s *fixture) releases(db *harness.Postgres, when string) {
	s.t.Helper()
	harness.Eventually(s.t, "the slot keeps less than 64 MiB of WAL "+when, func() bool { return kept(s.t, db, "restart_lsn") <= 64*mebibyte })
}

// slotLag returns how many bytes an LSN column of the slot lags the end of the WAL.
func kept(t testing.TB, db *harness.Postgres, place string) int64 {
	t.Helper()
	return db.Int(t, "SELECT max(pg_wal_lsn_diff(pg_current_wal_lsn(), "+place+"))::bigint FROM pg_replication_slots WHERE database = current_database()")
}

// watchSlotLag samples slotLag in the background. The returned function stops sampling and returns the maximum.
func watched(t testing.TB, db *harness.Postgres, place string) func() int64 {
	ctx, cancel := context.WithCancel(t.Context())
	var most int64
	var done sync.WaitGroup
	done.Go(func() {
		for ctx.Err() == nil {
			var n sql.NullInt64
			_ = db.SQL().QueryRowContext(ctx, "SELECT max(pg_wal_lsn_diff(pg_current_wal_lsn(), "+place+"))::bigint FROM pg_replication_slots WHERE database = current_database()").Scan(&n)
			most = max(most, n.Int64)
			select {
			case <-time.After(20 * time.Millisecond):
			case <-ctx.Done():
			}
		}
	})
	return func() int64 { cancel(); done.Wait(); return most }
}

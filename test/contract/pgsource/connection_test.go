package pgsource

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The walsender survives backpressure whatever the server's wal_sender_timeout and transaction_timeout are.
func TestSenderTimeouts(t *testing.T) {
	t.Parallel()
	readers := map[string]*reader{}
	databases := map[string]testDB{}
	before := map[string]int64{}
	pid := func(timeout string) int64 {
		d := databases[timeout]
		return d.Int(t, `SELECT active_pid FROM pg_replication_slots WHERE slot_name = $1`, d.slot)
	}
	timeouts := harness.SelectCases([]string{"0", "1s", "10s"}, "0", "1s")
	for _, timeout := range timeouts {
		d := newDatabase(t)
		d.Exec(t, "ALTER DATABASE "+d.Name+" SET wal_sender_timeout = '"+timeout+"'")
		if atLeast(t, "17") {
			d.Exec(t, "ALTER DATABASE "+d.Name+" SET transaction_timeout = '5s'")
		}
		databases[timeout], readers[timeout] = d, open(t, d.config())
		before[timeout] = pid(timeout)
	}
	for _, d := range databases { // overflows the socket buffers, but compresses to little WAL
		d.Exec(t, `INSERT INTO outbox SELECT i, repeat('x', 10000), '{}' FROM generate_series(1, 3000) i`)
	}
	select {
	case <-time.After(time.Duration(harness.Repetitions(12, 45)) * time.Second): // no timeout may fire during this wait
	case <-t.Context().Done():
	}
	for timeout, r := range readers {
		if after := pid(timeout); after != before[timeout] {
			t.Errorf("wal_sender_timeout %s: walsender %d became %d", timeout, before[timeout], after)
		}
		r.take(t, 3000)
	}
}

// Slot creation waits for older transactions regardless of lock_timeout.
func TestSlotWaitsBeyondLockTimeout(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.Exec(t, "ALTER DATABASE "+d.Name+" SET lock_timeout = '100ms'")
	s := newSource(t, d.config())
	sourcesuite.Acquire(t, s)
	older := d.session(t)
	exec(t, older, `BEGIN`, insert(1))
	result := make(chan error, 1)
	go func() {
		_, err := s.Begin(t.Context(), database.First{Mode: source.StartAuto})
		result <- err
	}()
	harness.Eventually(t, "slot creation is waiting", func() bool {
		return len(result) > 0 || d.Int(t, `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'walsender'
			AND wait_event_type = 'Lock' AND clock_timestamp() - query_start > interval '1 second'`) > 0
	})
	exec(t, older, `ROLLBACK`)
	if err := <-result; err != nil {
		t.Errorf("begin: %v", err)
	}
}

// A connection that stalls in either direction ends the stream, and the next stream takes the slot over from the stale
// walsender.
func TestSilentConnection(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, server)
	subtests := map[string]func(*testing.T){}
	for name, direction := range map[string]faultproxy.Direction{
		"both directions": faultproxy.Both, "to the server": faultproxy.ToServer, "from the server": faultproxy.ToClient,
	} {
		subtests[name] = func(t *testing.T) { sourcesuite.SilentConnection(t, backend, direction) }
	}
	sourcesuite.Concurrently(t, len(subtests), subtests)
}

func TestStandbyNoticesASilentServer(t *testing.T) {
	t.Parallel()
	sourcesuite.StandbyNoticesSilentServer(t, backend)
}

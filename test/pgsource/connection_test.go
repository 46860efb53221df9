package pgsource

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/test/faultproxy"
	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/sourcesuite"
)

// Whatever wal_sender_timeout the server has, off and very short too, and however long a transaction may
// take, our session keeps its walsender while nobody takes the rows.
func TestSenderTimeouts(t *testing.T) {
	t.Parallel()
	readers := map[string]*reader{}
	databases := map[string]database{}
	before := map[string]int64{}
	pid := func(timeout string) int64 {
		d := databases[timeout]
		return d.Int(t, `SELECT active_pid FROM pg_replication_slots WHERE slot_name = $1`, d.slot)
	}
	for _, timeout := range []string{"0", "1s", "10s"} {
		d := newDatabase(t)
		d.Exec(t, "ALTER DATABASE "+d.Name+" SET wal_sender_timeout = '"+timeout+"'")
		if atLeast(t, "17") {
			d.Exec(t, "ALTER DATABASE "+d.Name+" SET transaction_timeout = '5s'")
		}
		databases[timeout], readers[timeout] = d, open(t, d.config())
		before[timeout] = pid(timeout)
	}
	for _, d := range databases { // more than the sockets hold, in little WAL because it compresses
		d.Exec(t, `INSERT INTO outbox SELECT i, repeat('x', 10000), '{}' FROM generate_series(1, 3000) i`)
	}
	select {
	case <-time.After(time.Duration(harness.Repetitions(12, 45)) * time.Second): // nothing happens, and that is the event
	case <-t.Context().Done():
	}
	for timeout, r := range readers {
		if after := pid(timeout); after != before[timeout] {
			t.Errorf("wal_sender_timeout %s: walsender %d became %d", timeout, before[timeout], after)
		}
		r.take(t, 3000)
	}
}

// The making of the slot waits for older transactions, for longer than other sessions may wait for a lock.
func TestSlotWaitsBeyondLockTimeout(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.Exec(t, "ALTER DATABASE "+d.Name+" SET lock_timeout = '100ms'")
	s := newSource(t, d.config())
	sourcesuite.Acquire(t, s)
	older := d.session(t)
	exec(t, older, `BEGIN`, insert(1))
	made := make(chan error, 1)
	go func() {
		_, err := s.Begin(t.Context(), source.First{Mode: source.StartAuto})
		made <- err
	}()
	harness.Eventually(t, "the slot is waited for", func() bool {
		return len(made) > 0 || d.Int(t, `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'walsender'
			AND wait_event_type = 'Lock' AND clock_timestamp() - query_start > interval '1 second'`) > 0
	})
	exec(t, older, `ROLLBACK`)
	if err := <-made; err != nil {
		t.Errorf("begin: %v", err)
	}
}

// A connection that goes silent, in both directions or in one, ends the
// stream, and another one takes the slot over from the walsender that is left behind.
func TestSilentConnection(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, server)
	subtests := map[string]func(*testing.T){}
	for name, direction := range map[string]faultproxy.Direction{
		"both ways": faultproxy.Both, "the server hears nothing": faultproxy.ToServer, "the server is not heard": faultproxy.ToClient,
	} {
		subtests[name] = func(t *testing.T) { sourcesuite.SilentConnection(t, backend, direction) }
	}
	sourcesuite.Concurrently(t, len(subtests), subtests)
}

func TestStandbyNoticesASilentServer(t *testing.T) {
	t.Parallel()
	sourcesuite.StandbyNoticesSilentServer(t, backend)
}

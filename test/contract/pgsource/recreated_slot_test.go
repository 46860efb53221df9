package pgsource

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Patroni creates a missing slot again, at the end of the WAL. The server would silently start there instead of at the
// checkpoint, so the position is lost from the moment that the creation begins.
func TestSlotRecreatedByAnotherClient(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	s := newSource(t, d.config())
	at := begin(t, s)
	d.write(t, true, "1")
	d.Exec(t, `SELECT pg_drop_replication_slot($1)`, d.slot)

	blocker := d.session(t)
	exec(t, blocker, `BEGIN; SELECT pg_current_xact_id()`)
	created := make(chan error, 1)
	go func() {
		_, err := d.SQL().Exec(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, d.slot)
		created <- err
	}()
	harness.Eventually(t, "the creation has begun", func() bool {
		return d.Int(t, `SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1`, d.slot) == 1
	})
	requireLost := func(when string) {
		t.Helper()
		stream, err := s.Open(t.Context(), at)
		if err == nil {
			_ = stream.Close(context.Background())
		}
		if f := fault.As(err); f == nil || f.Code != fault.CodePositionLost || !strings.Contains(f.Summary(), "recreated") {
			t.Errorf("%s the creation: %v", when, err)
		}
	}
	time.AfterFunc(time.Second, func() { _, _ = blocker.ExecContext(t.Context(), `COMMIT`) }) // while Open may be waiting for the slot
	requireLost("during")
	if err := <-created; err != nil {
		t.Fatal(err)
	}
	requireLost("after")
}

package stream

import (
	"testing"

	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
)

// A new holder makes a standby repeat its checks, which would delay the takeover that is about to follow.
func TestHolderThatIsLeavingIsNoNewHolder(t *testing.T) {
	t.Parallel()
	server := wiretest.NewServer(t)
	l := &leaseSession{db: &catalog.Conn{Conn: server.Connect()}}
	server.Answer("pg_locks", wiretest.Row{"41", "10.0.0.1", "SELECT 1 /* outboxd, process 7 on a */"})
	first := l.holder(t.Context())

	server.Answer("pg_locks", wiretest.Row{"41", "", ""})
	if got := l.holder(t.Context()); got != first {
		t.Errorf("while its session ends, %q becomes %q", first, got)
	}
	server.Answer("pg_locks")
	if got := l.holder(t.Context()); got != first {
		t.Errorf("after its session has ended, %q becomes %q", first, got)
	}
	server.Answer("pg_locks", wiretest.Row{"42", "10.0.0.2", ""})
	if got := l.holder(t.Context()); got == first {
		t.Errorf("another session is described as %q too", got)
	}
}

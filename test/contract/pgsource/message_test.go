package pgsource

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

// Messages and rows of a transaction arrive in the order they were written. Messages that were rolled back or have
// another prefix do not arrive.
func TestMessages(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	c := d.config()
	c.MessagePrefix = "shop.events"
	s := newSource(t, c)
	r := sourcesuite.Read(t, s, begin(t, s))
	const emit = `SELECT pg_logical_emit_message(%t, '%s', '{"id": "%s", "payload": {"n": 1}}')`
	for _, steps := range [][]string{
		{fmt.Sprintf(emit, true, "shop.events", "ghost"), "ROLLBACK"},
		{
			`INSERT INTO outbox VALUES (1, 'a', '{}')`, fmt.Sprintf(emit, true, "shop.events", "2"), "SAVEPOINT s", fmt.Sprintf(emit, true, "shop.events", "ghost"),
			"ROLLBACK TO s", `INSERT INTO outbox VALUES (3, 'a', '{}')`, fmt.Sprintf(emit, true, "others", "ghost"), fmt.Sprintf(emit, true, "shop.events", "4"), "COMMIT",
		},
		{fmt.Sprintf(emit, false, "shop.events", "ghost"), "ROLLBACK"},
		{fmt.Sprintf(emit, false, "shop.events", "ghost"), fmt.Sprintf(emit, true, "shop.events", "5"), "COMMIT"},
	} {
		d.Exec(t, "BEGIN; "+strings.Join(steps, "; "))
	}
	r.Until(5).CaughtUp()
	sourcesuite.Same(t, "rows and messages", sourcesuite.IDs(r.Rows), []string{"1", "2", "3", "4", "5"})
	if r.Rows[1].Table.String() != "shop.events" || string(r.Rows[1].Values[1].Data) != `{"n": 1}` {
		t.Errorf("a message: %s %q", r.Rows[1].Table, r.Rows[1].Values)
	}
	for i, want := range []uint32{0, 1, 2, 3, 0} {
		if r.Rows[i].Index != want {
			t.Errorf("row %d has index %d", i, r.Rows[i].Index)
		}
	}
	at := r.Close()
	d.Exec(t, fmt.Sprintf(emit, true, "shop.events", "6"))
	r = sourcesuite.Read(t, s, at).Until(1)
	sourcesuite.Same(t, "the stream after that", sourcesuite.IDs(r.Rows), []string{"6"})
	r.Close()
}

// Without tables the slot still needs a publication, which is empty.
func TestMessagesWithoutTables(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	c := d.config()
	c.Tables, c.MessagePrefix = nil, "events"
	s := newSource(t, c)
	r := sourcesuite.Read(t, s, begin(t, s))
	d.write(t, true, "1") // not a configured table
	d.Exec(t, `SELECT pg_logical_emit_message(true, 'events', '{"id": "a"}')`)
	r.Until(1).CaughtUp()
	sourcesuite.Same(t, "messages", sourcesuite.IDs(r.Rows), []string{"a"})
	r.Close()
	if n := d.Int(t, `SELECT count(*) FROM pg_publication_tables WHERE pubname = $1`, d.slot); n != 0 {
		t.Errorf("the publication has %d tables", n)
	}
}

// An invalid message ends the stream after everything committed before it has been delivered.
func TestInvalidMessageEndsStream(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	c := d.config()
	c.MessagePrefix = "events"
	s := newSource(t, c)
	r := sourcesuite.Read(t, s, begin(t, s))
	d.write(t, true, "1")
	d.Exec(t, `BEGIN; INSERT INTO outbox VALUES (2, 'a', '{}'); SELECT pg_logical_emit_message(true, 'events', 'not for you'); COMMIT`)
	d.write(t, true, "3")
	err := r.UntilError()
	if f := fault.As(err); f == nil || f.Code != fault.CodeEventRefused || f.Exit != fault.ExitRefused || strings.Contains(err.Error(), "not for you") {
		t.Errorf("invalid JSON: %v", err)
	}
	sourcesuite.Same(t, "before it", sourcesuite.IDs(r.Rows), []string{"1"})
	r.Close()
}

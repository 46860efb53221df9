package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// A new tenant is compared with the log by a scan, which meets the same row as the stream.
func TestLargeRowOfAnotherTableTakesNoMemory(t *testing.T) {
	f := newPostgresTenants(t).withPublication()
	const limit = 64 << 20
	f.set(fmt.Sprint("GOMEMLIMIT=", limit))
	f.create("a", 0)
	f.exec("CREATE TABLE files (content bytea)")
	f.startActive().Stop(t)
	f.exec("INSERT INTO files SELECT repeat('x', 45000000)::bytea")
	f.write(f.outbox("a"), 1)
	f.create("new", 2)
	p := f.start()
	f.waitAll(p)
	const rowAsText = 90_000_000
	if peak := p.PeakMemory(t); peak >= rowAsText {
		t.Errorf("the process has used %d MiB", peak>>20)
	}
	f.finish(p)
}

// useASCIIDatabase makes the server take the database's text for unchecked bytes.
func (f *fixture) useASCIIDatabase() {
	f.t.Helper()
	f.exec("UPDATE pg_database SET encoding = 0 WHERE datname = current_database()")
	f.db.SQL().SetMaxIdleConns(0) // a session keeps the encoding that it began with
}

func (f *tenantFixture) requireWayPastUnsendableRow(insert, command string) {
	t := f.t
	t.Helper()
	f.create("a", 0)
	f.exec("CREATE TABLE files (name text, content bytea)")
	f.startActive().Stop(t)
	f.write(f.outbox("a"), 2)
	if command == "outboxd skip" { // the way out that needs no rows
		f.exec("DELETE FROM " + f.outbox("a"))
		f.exec(insert)
		f.write(f.outbox("a"), 2)
		f.exec("DELETE FROM " + f.outbox("a"))
	} else {
		f.write(f.outbox("a"), 1, insert)
		f.write(f.outbox("a"), 2)
	}
	p := f.start()
	requireExit(t, p, 3, "position_lost", "the server cannot send a transaction")
	commands := f.commandsOf(p)
	i := slices.IndexFunc(commands, func(c string) bool { return strings.HasPrefix(c, command) })
	if i < 0 {
		t.Fatalf("no %s among %q", command, commands)
	}
	f.paste(commands[i])
	f.write(f.outbox("a"), 1)
	f.finish(f.start())
}

func TestInvalidTextOfAnotherTableHasAWayOut(t *testing.T) {
	for _, command := range []string{"outboxd recover", "outboxd skip"} {
		t.Run(command, func(t *testing.T) {
			f := newPostgresTenants(t).withPublication()
			f.useASCIIDatabase()
			f.requireWayPastUnsendableRow(`INSERT INTO files (name) VALUES (E'Gr\374n')`, command)
		})
	}
}

func TestInvalidTextInTheOutboxMustBeCorrected(t *testing.T) {
	f := newPostgresTenants(t).withPublication()
	f.useASCIIDatabase()
	f.create("a", 0)
	f.startActive().Stop(t)
	outbox := f.outbox("a")
	f.exec(fmt.Sprintf(`INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, payload) VALUES (0, '%s', 'a', E'Gr\374n', '{"seq": 0}')`, outbox, f.types[0]))
	requireExit(t, f.start(), 3, "position_lost")
	requireExit(t, f.runProcess(2, "recover", "--yes"), 2, "table_unusable", "Correct the text with an UPDATE")
	f.exec("UPDATE " + outbox + " SET event_type = 'created'")
	f.run(0, "recover", "--yes")
	f.tail.WaitEvents(t, 1)
	f.startActive().Stop(t)
}

//test:tier nightly
func TestHugeRowOfAnotherTableHasAWayOut(t *testing.T) {
	f := newPostgresTenants(t).withPublication()
	f.requireWayPastUnsendableRow(`INSERT INTO files (content) SELECT repeat('x', 540000000)::bytea`, "outboxd skip")
}

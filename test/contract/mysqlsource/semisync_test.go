package mysqlsource

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A commit that waits for a replica's acknowledgement is logged and published, but not yet executed. A stream can be
// opened after it, however long the wait.
func TestOpenedWhileACommitWaits(t *testing.T) {
	t.Parallel()
	exclusive(t, "mysql")
	d := newDatabase(t, "mysql", smallTable)
	committed := make(chan error, 1)
	s := newSource(t, d.config())
	at := begin(t, s)
	_, release := harness.HoldCommits(t, d.server, d.db)
	go func() {
		_, err := d.db.Exec(`INSERT INTO outbox VALUES (1, 'a', '{}')`)
		committed <- err
	}()
	_, at = rows(t, sourcesuite.Open(t, s, at), 1)
	next := sourcesuite.Open(t, s, at) // as after a restart or a Kafka outage
	select {
	case err := <-committed:
		t.Fatalf("the commit did not wait: %v", err)
	default:
	}
	release()
	if err := <-committed; err != nil {
		t.Fatal(err)
	}
	d.write(t, true, "2")
	if got, _ := rows(t, next, 1); fmt.Sprint(sourcesuite.IDs(got)) != "[2]" {
		t.Errorf("got rows %v, want [2]", sourcesuite.IDs(got))
	}
}

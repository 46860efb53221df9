package mysqlsource

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/test/sourcesuite"
)

// A commit that waits for a replica's acknowledgement is in the log, and published, and not executed yet. A stream that is
// opened behind it goes on, however long that lasts.
func TestOpenedWhileACommitWaits(t *testing.T) {
	t.Parallel()
	exclusive(t, "mysql")
	d := newDatabase(t, "mysql", small)
	admin := d.session(t)
	admin.exec(t, "INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'")
	committed := make(chan error, 1)
	t.Cleanup(func() {
		for _, statement := range []string{"SET GLOBAL rpl_semi_sync_source_enabled = OFF", "UNINSTALL PLUGIN rpl_semi_sync_source"} {
			if _, err := d.db.Exec(statement); err != nil {
				t.Error(err)
			}
		}
	})
	s := newSource(t, d.config())
	at := begin(t, s)
	admin.exec(t, "SET GLOBAL rpl_semi_sync_source_timeout = 3600000")
	admin.exec(t, "SET GLOBAL rpl_semi_sync_source_enabled = ON")
	go func() {
		_, err := d.db.Exec(`INSERT INTO outbox VALUES (1, 'a', '{}')`)
		committed <- err
	}()
	_, at = rows(t, sourcesuite.Open(t, s, at), 1)
	next := sourcesuite.Open(t, s, at) // as after a restart, or when Kafka was away
	select {
	case err := <-committed:
		t.Fatalf("the commit did not wait: %v", err)
	default:
	}
	admin.exec(t, "SET GLOBAL rpl_semi_sync_source_enabled = OFF")
	if err := <-committed; err != nil {
		t.Fatal(err)
	}
	d.write(t, true, "2")
	if got, _ := rows(t, next, 1); fmt.Sprint(sourcesuite.IDs(got)) != "[2]" {
		t.Errorf("behind it come %v", sourcesuite.IDs(got))
	}
}

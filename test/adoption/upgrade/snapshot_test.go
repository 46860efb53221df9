package upgrade

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// The release starts a snapshot, the current binary continues it, and the release finishes it.
// Each is killed while a missing topic blocks the snapshot.
func TestUpgradeAndRollbackDuringSnapshot(t *testing.T) {
	const (
		batch = 1000 // rows per snapshot read, even with a smaller buffer
		rows  = 2 * batch
	)
	forEachTurn(t, rotation{
		{{service: "postgres", mode: topicCheckpoint}},
		{{service: "mysql-nogtid", mode: topicCheckpoint}, {service: "mysql", mode: fileCheckpoint}},
		{{service: "mariadb", mode: fileCheckpoint}, {service: "mariadb", mode: topicCheckpoint, settings: []string{"OUTBOXD_MYSQL_POSITION=file"}}},
	}, func(t *testing.T, c *connector) {
		commit := func(types []string) {
			cfg := c.Load()
			cfg.Types, cfg.Events, cfg.SingleTransaction = types, rows, true
			if _, err := load.Run(t.Context(), c.DB.SQL(), cfg); err != nil {
				t.Fatalf("load: %v", err)
			}
		}
		commit(c.Load().Types) // for the topics that exist
		var missing []string
		for range 2 {
			late := harness.Unique("late-")
			commit([]string{late})
			missing = append(missing, "outbox.event."+late)
		}
		c.set("OUTBOXD_START=snapshot")
		stopLoad := c.startLoad()
		for i, binary := range []string{c.released, c.current} {
			p := c.start(binary)
			p.WaitLog(t, missing[i], 0)
			var saved string
			c.waitFor(p, "a new checkpoint within the snapshot", func() bool {
				saved = savedPosition(p)
				return snapshotRows(saved) > i*rows // more than its predecessor can have saved
			})
			t.Logf("version %v saved %s", p.Status()["version"], saved)
			p.Kill()
			harness.CreateTopics(t, 3, missing[i])
		}
		c.Topics = append(c.Topics, missing...)
		c.Tail = harness.NewTailAt(t, checker.Uncommitted, c.Topics...)
		p := c.start(c.released)
		p.WaitActive(t)
		stopLoad()
		c.Finish(t, p, "upgrade and rollback during a snapshot", 2*(crashDuplicates+2*batch))
	})
}

// snapshotRows returns how many rows a mid-snapshot position has passed, and 0 for any other position.
func snapshotRows(position string) int {
	_, query, _ := strings.Cut(position, "?")
	fields, _ := url.ParseQuery(query)
	var cursor struct{ Done int }
	_ = json.Unmarshal([]byte(fields.Get("snapshot")), &cursor)
	return cursor.Done
}

package upgrade

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// Once retention has passed, only the note that the release has written shows that the rows were not delivered.
func TestLossNoteIsHandedOver(t *testing.T) {
	setups := rotation{{{service: "mariadb", mode: topicCheckpoint}, {service: "postgres", mode: fileCheckpoint}}}
	forEachTurnOf(t, withLossNote, setups, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.released)
		o.deliver(c.released)
		o.recreateTopics()
		o.purge(c.released, map[string]int{"delivered": 3})

		o.deliverNew(c.current)
		harness.DeleteRecords(t, o.Topics...)
		o.purge(c.current, map[string]int{"delivered": 3})
		o.giveUp()
		o.purge(c.released, map[string]int{})
	})
}

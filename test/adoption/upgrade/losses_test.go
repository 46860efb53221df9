package upgrade

import (
	"maps"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestWrongDeployOfAReleaseLeavesItsRowsMissing(t *testing.T) {
	setups := rotation{{{service: "postgres", mode: topicCheckpoint}, {service: "mariadb", mode: fileCheckpoint}}}
	forEachTurn(t, setups, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.released)
		o.deliver(c.released)
		env, topics := maps.Clone(o.Env), o.Topics
		o.renameTopic()
		o.deliverNew(c.released)
		o.Env, o.Topics = env, topics
		o.firstStart(c.released)

		p := o.start(c.current)
		p.WaitActive(t)
		p.Stop(t)
		if strings.Contains(p.Log(), "--give-up") {
			t.Errorf("the upgrade looks like a move:\n%s", p.Log())
		}
		o.purgeMissing(c.current, map[string]int{"delivered": 3})
		o.offline(c.current, 1, "verify")
		o.offline(c.current, 0, "recover", "--yes")
		if records := harness.Records(t, topics...); len(records) != 6 {
			t.Errorf("the topic has %d records, want 6", len(records))
		}
		o.offline(c.released, 0, "verify")
		o.purge(c.current, map[string]int{})
	})
}

// Once retention has passed, only the note that the release has written shows that the rows were not delivered.
func TestLossNoteIsHandedOver(t *testing.T) {
	setups := rotation{{{service: "mariadb", mode: topicCheckpoint}, {service: "postgres", mode: fileCheckpoint}}}
	forEachTurn(t, setups, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.released)
		o.deliver(c.released)
		o.recreateTopics()
		o.purgeMissing(c.released, map[string]int{"delivered": 3})
		o.rewrite(func(saved *checkpoint.Checkpoint) { saved.Offsets = "" }) // they would show the loss too

		o.deliverNew(c.current)
		harness.DeleteRecords(t, o.Topics...)
		o.purgeMissing(c.current, map[string]int{"delivered": 3})
		o.giveUp(1)
		o.purge(c.released, map[string]int{})
	})
}

// The release keeps the rows of the current version's loss note, and goes on purging the others.
func TestLossNoteOutlastsARollback(t *testing.T) {
	setups := rotation{{{service: "mysql", mode: topicCheckpoint}, {service: "postgres", mode: fileCheckpoint}}}
	forEachTurn(t, setups, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.released)
		o.deliver(c.released)
		o.recreateTopics()
		o.purgeMissing(c.current, map[string]int{"delivered": 3})

		o.deliverNew(c.released)
		o.purgeMissing(c.released, map[string]int{"delivered": 3})
		o.deliverNew(c.current)
		harness.DeleteRecords(t, o.Topics...)
		o.purgeMissing(c.current, map[string]int{"delivered": 3})
		o.giveUp(1)
		o.purge(c.current, map[string]int{})
	})
}

func (o *trackedOutbox) recreateTopics() {
	for _, topic := range o.Topics {
		harness.DeleteTopic(o.t, topic)
	}
	harness.CreateTopics(o.t, 3, o.Topics...)
	o.Tail = harness.NewTail(o.t, o.Topics...)
}

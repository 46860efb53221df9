package histories

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// A mistake leaves the consumer without events that Kafka has acknowledged, so that their rows are the only copies.
type mistake struct {
	name string
	make func(c *connector, r *rand.Rand, p purging)
}

var (
	wrongFirstTopic = mistake{"wrong first topic", nil} // the history begins with it
	wrongDeploy     = mistake{"wrong deploy", (*connector).deployAndRollBack}
	deletedTopic    = mistake{"deleted topic", (*connector).deleteTopic}

	mistakes = []mistake{
		wrongFirstTopic, wrongDeploy, deletedTopic,
		{"wrong step", (*connector).deployAndCorrect},
		{"lagging mirror", (*connector).failOver},
		{"partial copy", (*connector).copyTopics},
	}
)

// retentionTiming says when retention deletes all records, relative to the first purge after a mistake.
type retentionTiming string

const (
	longRetention  retentionTiming = ""
	shortRetention retentionTiming = " and a short retention"
	laterRetention retentionTiming = " and later retention"
)

// accident is a mistake with its circumstances.
type accident struct {
	mistake   mistake
	purging   purging
	retention retentionTiming
}

func (a accident) String() string {
	return fmt.Sprint(a.mistake.name, " beside ", string(a.purging), string(a.retention))
}

// withMistakes inserts one or two mistakes into some histories. A wrong first topic also changes the world.
func withMistakes(w world, steps []step, r *rand.Rand) (world, []step) {
	if !chance(r, 35) {
		return w, steps
	}
	for range pick(r, 1, 1, 1, 2) {
		a := accident{
			mistake:   pick(r, append(mistakes, deletedTopic)...), // that one has the most variants
			purging:   pick(r, purgings...),
			retention: pick(r, longRetention, shortRetention, laterRetention),
		}
		s := step{kind: &stepKind{name: a.String(), play: a.play}, connector: r.IntN(w.connectors), seed: r.Uint64()}
		at := r.IntN(len(steps) + 1)
		if a.mistake.name == wrongFirstTopic.name {
			w.wrongFirstTopic, s.connector, at = true, allConnectors, 0
		}
		steps = slices.Insert(steps, at, s)
	}
	return w, steps
}

func (a accident) play(c *connector, r *rand.Rand) {
	if a.purging == jobWithOldName { // the name is that of an earlier accident, if possible of the same kind
		c.makeMistake(a, r)
		c.addGiveUpToJob()
		if a.mistake.make == nil {
			a.mistake = wrongDeploy
		}
	}
	c.makeMistake(a, r)
	if a.retention == shortRetention {
		c.expireAll(r)
	}
	c.purgeOldRows(a.purging, c.firstPurgeAge(), r)
	if a.retention == laterRetention {
		c.expireAll(r)
	}
	c.verify(everything)
	c.react(r)
	if a.retention == laterRetention || chance(r, 50) {
		c.purgeOldRows(a.purging, 0, r) // the young rows have come of age
	}
}

// makeMistake makes a mistake while the rows are too young for continuous purging.
func (c *connector) makeMistake(a accident, r *rand.Rand) {
	c.unusual = true
	if a.mistake.make == nil {
		return
	}
	c.suspendPurging()
	c.publishSome(r)
	if chance(r, 50) {
		c.app.advanceTo(present)
		c.publishSome(r)
	}
	a.mistake.make(c, r, a.purging)
}

// publishSome commits some events whose rows stay for now, and lets the connector catch up.
func (c *connector) publishSome(r *rand.Rand) {
	c.deletesAtOnce = false
	for wanted := len(c.events) + 2 + r.IntN(4); len(c.events) < wanted; {
		c.transact(r, false, randomKey(r))
	}
	c.repair(r)
}

// react does one of the things that an operator may do about the rows that were kept.
func (c *connector) react(r *rand.Rand) {
	switch r.IntN(6) {
	case 0:
		c.verifyAndFollowAdvice(everything)
	case 1:
		c.command("replay", "--where", "true")
	case 2:
		if commands := c.offeredGiveUps(); len(commands) > 0 {
			c.command(commands[0]...) // the others' rows must stay
		}
	}
}

// misdirect gives the stopped connector topics that exist, but that no consumer reads.
func (c *connector) misdirect() {
	c.publishTo(destination{c.destination.cluster, wrongPrefix})
	c.configureTopic()
}

// rollBack gives the connector its consumer's topics.
func (c *connector) rollBack(r *rand.Rand) {
	c.suspendPurging()
	c.outage(r)
	c.publishTo(c.subscribed)
	c.configureTopic()
	c.repair(r)
}

// deployWrongTopic publishes some events to the wrong topics. Sometimes their rows come of age meanwhile.
func (c *connector) deployWrongTopic(r *rand.Rand, p purging) {
	c.outage(r)
	meant := c.settings()
	c.misdirect()
	c.publishSome(r)
	switch {
	case p != continuousPurging && chance(r, 50):
		c.withSettings(meant, func() { c.runPurgeJob(p, 0) }) // the deploy has not touched the job
	case chance(r, 15):
		c.purgeOldRows(p, 0, r)
	}
}

func (c *connector) deployAndRollBack(r *rand.Rand, p purging) {
	c.deployWrongTopic(r, p)
	c.rollBack(r)
}

// deployAndCorrect moves the connector to new topics, whose name is wrong at the first attempt.
func (c *connector) deployAndCorrect(r *rand.Rand, p purging) {
	c.deployWrongTopic(r, p)
	c.suspendPurging()
	c.outage(r)
	c.moveTo(c.unusedTopics())
	c.configureTopic()
	c.repair(r)
}

// unusedTopics returns a destination in today's cluster that nothing has been published to.
func (c *connector) unusedTopics() destination {
	return destination{c.destination.cluster, fmt.Sprint("moved", len(c.kafka.topics), ".")}
}

// failOver switches the connector and its consumer to a mirror that has the checkpoint, but not the last records.
func (c *connector) failOver(r *rand.Rand, p purging) {
	mirror := destination{c.otherCluster(), c.destination.prefix}
	if c.kafka.find(mirror.cluster, c.kafka.topicNames(mirror)[0]) != nil { // a mirror begins with empty topics
		c.copyTopics(r, p)
		return
	}
	c.prepareMove(r)
	c.switchCluster(func() { c.switchToCopy(mirror, r) })
	c.repair(r)
}

// copyTopics switches the connector and its consumer to copies of the topics that lack their ends.
func (c *connector) copyTopics(r *rand.Rand, _ purging) {
	c.outage(r)
	c.switchToCopy(c.unusedTopics(), r)
	c.configureTopic()
	c.repair(r)
}

func (c *connector) switchToCopy(d destination, r *rand.Rand) {
	original := c.destination
	c.publishTo(d)
	c.subscribed = d
	for _, name := range c.kafka.topicNames(original) {
		from := c.kafka.find(original.cluster, name)
		records := slices.DeleteFunc(slices.Clone(from.retained), func(r record) bool { return r.event.owner != c })
		copied := max(0, len(records)-1-r.IntN(3))
		c.kafka.copyRecords(records[:copied], d)
		for _, lacking := range records[copied:] {
			lacking.event.cutFrom = d
		}
		c.note("a copy of %s has %d of its %d records", name, copied, len(records))
	}
}

// deleteTopic deletes one of the connector's topics, and creates it again. A purge may run in between.
func (c *connector) deleteTopic(r *rand.Rand, p purging) {
	for _, other := range c.connectors {
		if other != c { // its events must not be in flight, nor its rows be purged unnoticed
			other.stop()
		}
	}
	if chance(r, 50) {
		c.stop()
	}
	c.auditTables()
	t := c.topicOf(c.events[len(c.events)-1])
	c.kafka.deleteTopic(t)
	c.note("the topic %s is deleted", t.name)
	if p == jobWithBoundary || (p != continuousPurging && chance(r, 50)) {
		c.runPurgeJob(p, c.firstPurgeAge())
	}
	c.kafka.watch(c.destination)
	c.note("the topic is created again")
	c.repair(r)
}

// expireAll lets a retention pass that is shorter than the age of any row, even in a topic that was empty.
func (c *connector) expireAll(r *rand.Rand) {
	c.suspendPurging()
	c.publishSome(r)
	c.auditTables()
	for _, each := range c.connectors {
		each.unusual = true
	}
	c.history.note("retention deletes all %d records", c.kafka.deleteOldest(func(record) bool { return true }))
	if chance(r, 50) {
		c.publishSome(r)
	}
}

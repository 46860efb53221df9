package histories

import (
	"maps"
	"regexp"
	"slices"
	"strings"
)

// offsets is what a connector can know from the offsets at which Kafka has acknowledged its events. The model derives it
// from the records, and never from what outboxd says.
type offsets struct {
	ends    map[string]int64 // after its last record in each topic of today's cluster
	inBreak map[*event]bool  // erased from a topic that it has found short of its end
}

func newOffsets() offsets { return offsets{map[string]int64{}, map[*event]bool{}} }

func (o offsets) clone() offsets { return offsets{maps.Clone(o.ends), maps.Clone(o.inBreak)} }

// acknowledged records that the connector has written an event at an offset.
func (c *connector) acknowledged(t *topic, offset int64) {
	if offset < c.offsets.ends[t.name] {
		c.findBreak(t, c.offsets)
	}
	c.offsets.ends[t.name] = offset + 1
}

func (c *connector) findBreak(t *topic, known offsets) {
	for _, e := range c.events {
		if t.prefix+e.aggregateType == t.name && slices.Contains(e.erasedFrom, t.destination) {
			known.inBreak[e] = true
		}
	}
}

// findShortTopics records the breaks that a purge or a recovery must have stored, and returns their topics.
func (c *connector) findShortTopics() (short []*topic) {
	if len(c.kafka.deletions) == 0 {
		return nil
	}
	c.kafka.sync()
	for _, t := range c.kafka.topics {
		if t.destination == c.destination && t.next < c.savedOffsets.ends[t.name] && t.next < c.offsets.ends[t.name] {
			c.findBreak(t, c.offsets)
			c.findBreak(t, c.savedOffsets)
			short = append(short, t)
		}
	}
	return short
}

// lowerEnds records that a recovery has lowered the ends of the short topics to their high watermarks.
func (c *connector) lowerEnds() {
	for _, t := range c.findShortTopics() {
		c.offsets.ends[t.name] = t.next
	}
	c.saveOffsets()
}

func (c *connector) saveOffsets() { c.savedOffsets = c.offsets.clone() }

// loseUnsavedOffsets takes the offsets back to those that a killed instance is sure to have saved.
func (c *connector) loseUnsavedOffsets() {
	if len(c.kafka.deletions) > 0 {
		c.kafka.sync() // or its last records would count as its successor's
	}
	c.offsets = c.savedOffsets.clone()
}

func (c *connector) forgetEnds() {
	clear(c.offsets.ends)
	clear(c.savedOffsets.ends)
}

// erase records that a topic with a record of the event is deleted.
func (e *event) erase(t *topic) {
	c := e.owner
	if e.hasRecordIn(t.destination) { // an earlier break says nothing about this loss
		delete(c.offsets.inBreak, e)
		delete(c.savedOffsets.inBreak, e)
	}
	c.openLosses[t.name] = true
	e.erasedFrom = append(e.erasedFrom, t.destination)
	e.hadEnd = t.cluster == c.destination.cluster && c.savedOffsets.ends[t.name] > 0
}

// hiddenLoss returns why neither the offsets nor a comparison can show that an event's topic was deleted, or nil. A
// comparison shows it until retention has trimmed the new topic.
func (c *connector) hiddenLoss(e *event) *excuse {
	t := c.topicOf(e)
	if !e.erased() || c.offsets.inBreak[e] || e.lossShown || !c.kafka.trimmed(t) {
		return nil
	}
	switch end := c.offsets.ends[t.name]; {
	case !e.hadEnd || end == 0:
		return noEnd
	case t.next >= end:
		return endRegained
	}
	return nil
}

var (
	breakReport = regexp.MustCompile(`offsets have gone back|lost before \d{4}-|" lost records|lost_records|its topic has lost records`)
	brokenTopic = regexp.MustCompile(`offsets have gone back[^}]*?"topic":"([^"]+)"|topic \\?"([^"\\]+)\\?" lost (?:before|records)`)
	breakOffer  = regexp.MustCompile(`needs the events that topic \\?"([^"\\]+)\\?" lost before .*?--give-up (loss-[0-9a-f]+)`)
)

// checkBreaks requires that an output reports a break only for a topic that was deleted, and one name for each deletion.
func (c *connector) checkBreaks(output string) {
	output = strings.Join(strings.Fields(strings.ReplaceAll(output, `\n`, " ")), " ") // messages are wrapped, also in JSON
	if report := breakReport.FindString(output); report != "" && len(c.kafka.deletions) == 0 {
		c.violate(falseBreak, "no topic has lost records, but outboxd says %q", report)
	}
	for _, match := range brokenTopic.FindAllStringSubmatch(output, -1) {
		c.reportedBreak = true
		if topic := match[1] + match[2]; c.kafka.deletions[topic] == 0 {
			c.violate(falseBreak, "%s has lost no records, but outboxd says: %s", topic, match[0])
		}
	}
	for _, match := range breakOffer.FindAllStringSubmatch(output, -1) {
		topic, name := match[1], match[2]
		if slices.Contains(c.breakNames[topic], name) {
			continue
		}
		c.breakNames[topic] = append(c.breakNames[topic], name)
		if names, losses := c.breakNames[topic], c.kafka.deletions[topic]; losses > 0 && len(names) > losses {
			c.violate(lossRenamed, "%s has had %d losses, but they have the names %s", topic, losses, strings.Join(names, ", "))
		}
	}
}

// checkBreakReported requires that a connector has reported a break that it must have saved. That also shows that
// checkBreaks still knows outboxd's words.
func (c *connector) checkBreakReported() {
	if len(c.savedOffsets.inBreak) > 0 && !c.reportedBreak {
		c.violate(breakUnreported, "a topic was short of its end, but outboxd has never said so")
	}
}

// endAlarms pastes the commands with which a purge offers to give up a topic's loss, even one that has no rows left. They
// must end the alarm, both of the command and of the instance.
func (c *connector) endAlarms() {
	if len(c.kafka.deletions) == 0 {
		return
	}
	offered := func() [][]string {
		return slices.DeleteFunc(c.offeredGiveUps(), func(args []string) bool { return !strings.HasPrefix(flagValue(args, "--give-up"), "loss-") })
	}
	if commands := offered(); len(commands) > 0 {
		for _, command := range commands {
			c.command(slices.DeleteFunc(command, func(arg string) bool { return arg == "--dry-run" })...)
		}
		c.audit()
		if left := offered(); len(left) > 0 {
			c.violate(alarmStays, "the operator gave up every loss, but purge offers %s", flagValue(left[0], "--give-up"))
			return
		}
	}
	var alarm string
	ended := poll(patience/2, func() bool {
		alarm = lossName.FindString(c.get("/status"))
		return alarm == "" || !c.running()
	})
	if !ended {
		c.violate(alarmStays, "purge offers no loss to give up, but the status has %s", alarm)
	}
}

var lossName = regexp.MustCompile(`--give-up loss-[0-9a-f]+`)

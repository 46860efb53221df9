package histories

import (
	"slices"
	"strings"
)

// consent records what a command's flags allow, whether or not it then succeeds.
func (c *connector) consent(args []string) {
	has := func(flag string) bool { return slices.Contains(args, flag) }
	switch args[0] {
	case "recover":
		c.recoveringByCommand = true
		c.applySkipPolicy()
		c.audit()
		c.kafka.sync()
		for _, e := range c.events {
			e.unseen = e.unseen || (e.delivered() && !e.inTable && !e.inKafka())
			e.anyOrder = e.anyOrder || (has("--allow-reorder") && !e.consumable())
			e.requested = e.requested || e.looksLost()
			e.mayRepeat = e.mayRepeat || has("--since") || has("--all-missing") || has("--allow-reorder")
		}
	case "purge":
		c.acceptOffer(flagValue(args, "--give-up"))
		for _, e := range c.events {
			e.purgeable = e.purgeable || (e.leftOut && has("--include-left-out"))
		}
	}
}

// succeeded updates the model after a command has done its work. before holds the events committed before it began.
func (c *connector) succeeded(args []string, output string, before []*event) {
	name := args[0]
	if name == "parked" || name == "checkpoint" {
		name += " " + args[1]
	}
	switch name {
	case "recover":
		c.inDoubt = c.inDoubt || slices.Contains(args, "--since") // earlier rows were not examined
		c.recoveringByCommand, c.leftToOperator = false, false
		clear(c.openLosses)
		gap := &acceptedGap{}
		if slices.Contains(args, "--accept-gap") {
			c.inDoubt = true
			gap.rows = rowsGivenUp(output)
		}
		c.recovered(gap, before)
	case "purge":
		markShown(c.lossesShownTo(purgeAge(args)))
		if slices.Contains(args, "--older-than") {
			c.findShortTopics()
		}
	case "skip":
		c.excludeRejected(flagValue(args, "--id"), name)
	case "parked release":
		c.excludeRejected(flagValue(args, "--skip"), "parked release --skip")
	case "parked drop":
		c.kafka.sync()
		for _, e := range c.events {
			if e.parked && strings.HasSuffix(args[2], "/"+e.key) {
				e.exclude(name)
				e.parked = false
			}
		}
	case "pause", "resume":
		c.paused = name == "pause"
	case "checkpoint set":
		c.kafka.sync()
		c.unusual, c.gapOpen = true, true
		c.logUnusable, c.logLost = false, false
		for _, e := range before {
			e.exposedToGap = true
			e.passedOver = e.passedOver || !e.delivered()
		}
	case "checkpoint delete":
		c.forgetCheckpoint()
		c.logBecameUnusable()
	case "teardown":
		c.tornDown(slices.Contains(args, "--abandon"), before)
	}
}

// excludeRejected excludes the rejected event with an id. After TRUNCATE there can be several, so it takes the first.
func (c *connector) excludeRejected(id, decision string) {
	c.kafka.apply()
	rejected := filter(c.events, func(e *event) bool { return e.id == id && e.oversized && e.owed() })
	if len(rejected) > 0 {
		rejected[0].exclude(decision)
		rejected[0].parked = false
	}
}

// recovered requires every owed row of a successful recovery, except for as many as its output has given up.
func (c *connector) recovered(gap *acceptedGap, before []*event) {
	c.kafka.sync()
	c.logUnusable, c.logLost, c.gapOpen = false, false, false
	c.lowerEnds()
	c.swapUnexamined = false
	c.recoveries++
	c.acceptedGaps = append(c.acceptedGaps, gap)
	for _, e := range before {
		if e.bypassed && e.delivered() && e.publishedBy == 0 {
			e.publishedBy = c.recoveries
		}
		switch {
		case e.stranded() && gap.rows > 0:
			e.writtenOff = givenUp
		case !e.owed() || e.inLog() || e.parked:
		case gap.rows > 0:
			e.exclude("recover --accept-gap")
			e.givenUp = gap
		default:
			e.recovered = true
		}
	}
}

// forgetCheckpoint records that the connector no longer knows what it published, parked or omitted.
func (c *connector) forgetCheckpoint() {
	c.kafka.sync()
	c.forgetEnds()
	c.unusual, c.tampered, c.inDoubt, c.paused = true, true, true, false
	for _, e := range c.events {
		e.mayRepeat, e.forgotten, e.parked = true, true, false
	}
}

const byTeardown = "teardown"

func (c *connector) tornDown(abandon bool, before []*event) {
	c.forgetCheckpoint()
	if owed := filter(before, (*event).owed); len(owed) > 0 && !abandon {
		c.violate(teardownAbandons, "teardown succeeded without --abandon, but Kafka lacks %s", describe(owed))
	}
	c.logUnusable, c.logLost = false, false
	for _, e := range c.events {
		e.exclude(byTeardown)
	}
}

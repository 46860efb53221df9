package histories

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// sometimesBusy lets the application write during the next command.
func (c *connector) sometimesBusy(r *rand.Rand) {
	if chance(r, 30) {
		c.busy = r
	}
}

// parkedStep resolves a parked entry in one of the three ways.
func (c *connector) parkedStep(r *rand.Rand) {
	if c.world.onReject != "dead-letter" || !c.running() || !c.await() || c.paused {
		return
	}
	entries := c.status().Parked.Entries
	if len(entries) == 0 {
		return
	}
	entry := entries[0].ID
	parked := filter(c.events, func(e *event) bool { return e.parked && strings.HasSuffix(entry, "/"+e.key) })
	switch choice := r.IntN(3); {
	case choice == 0:
		c.command("parked", "drop", entry, "--reason", "unwanted")
	case choice == 1 && len(parked) > 0:
		if result := c.command("parked", "release", entry, "--skip", parked[0].id, "--reason", "too large"); result.exit == 4 {
			c.excludeRejected(parked[0].id, "parked release --skip") // it was a later event that Kafka rejected
		}
	default:
		c.releaseAll()
	}
}

func (c *connector) releaseAll() {
	if len(c.status().Parked.Entries) == 0 {
		return
	}
	c.raiseLimit()
	c.repair(newRandom(c.world.seed))
	c.command("parked", "release", "--all")
	c.kafka.sync()
}

func (c *connector) pauseStep(r *rand.Rand) {
	if !c.running() || !c.await() {
		return
	}
	if c.paused {
		c.command("resume")
		return
	}
	c.command("pause", "--reason", "maintenance")
	c.write(r)
}

// setCheckpoint passes over whatever the log holds.
func (c *connector) setCheckpoint(r *rand.Rand) {
	c.outage(r)
	c.command("checkpoint", "set", "--to", c.server.endOfLog(c.history), "--reason", "skip ahead")
	if chance(r, 60) {
		c.repair(r)
	}
}

// moveCheckpoint copies the checkpoint to another store, and may change the delivery mode with it.
func (c *connector) moveCheckpoint(r *rand.Rand) {
	c.stop()
	delivery := pick(r, "at-least-once", "exactly-once")
	store := fmt.Sprint("file:", c.label, c.step, ".checkpoint")
	if delivery == "exactly-once" || c.exactlyOnce() {
		topic := fmt.Sprint(c.kafka.checkpoints, ".", c.label, c.step)
		c.kafka.extraTopics = append(c.kafka.extraTopics, topic)
		store = "kafka:" + topic
	}
	before := maps.Clone(c.env)
	switchStore := func() {
		c.set("OUTBOXD_CHECKPOINT", store)
		c.set("OUTBOXD_DELIVERY", delivery)
	}
	copyCommand := []string{"checkpoint", "copy", "--to", store}
	if chance(r, 50) && !c.tampered { // the operator has not read the manual
		switchStore()
		copyCommand = c.requireCarryover()
	}
	copied := c.command(copyCommand...).exit == 0
	c.env = before
	if !copied {
		return
	}
	if !c.exactlyOnce() {
		for _, e := range c.events {
			e.mayRepeat = true // it may have been sent after the last checkpoint
		}
	}
	c.execute([]string{"checkpoint", "delete", "--parked", "--yes"}) // the original
	switchStore()
	c.set("OUTBOXD_START", "resume")
}

// requireCarryover requires that the connector refuses to start, and returns the command that it suggests.
func (c *connector) requireCarryover() []string {
	c.start()
	if c.await() || c.lastExit.advice() == nil {
		c.giveUp(looksNew, "after a change of the store, the connector does not ask for its checkpoint: %s", c.lastExit.found)
	}
	return c.lastExit.advice()
}

func (c *connector) deleteCheckpoint(r *rand.Rand) {
	c.outage(r)
	c.set("OUTBOXD_START", "resume") // as once the last day has passed; otherwise the next start is a first start
	c.command("checkpoint", "delete", "--reason", "by mistake")
}

func (c *connector) changeSetting(r *rand.Rand) {
	c.stop()
	switch r.IntN(5) {
	case 0:
		c.set("OUTBOXD_START", pick(r, "resume", "now", "snapshot"))
		if c.tampered {
			c.set("OUTBOXD_START", "resume") // the checkpoint may be gone
		}
	case 1:
		c.set("OUTBOXD_MARK_DELIVERED", pick(r, "", "published_at = now()"))
	case 2:
		c.set("OUTBOXD_PURGE_AFTER", pick(r, "", "0s"))
	case 3:
		c.set("OUTBOXD_HEADERS", pick(r, "id,position", "id,eventType,source"))
	default:
		if c.world.onReject != "dead-letter" {
			c.set("OUTBOXD_ON_REJECT", pick(r, "stop", "skip"))
		}
	}
	c.start()
}

// teardownStep removes the connector, and starts a new one on the same table.
func (c *connector) teardownStep(r *rand.Rand) {
	c.app.endTransactions()
	mustWork := chance(r, 50) && c.caughtUp() && !c.doubts() && !c.swapped
	c.stop()
	result := c.command("teardown", "--reason", "retired")
	if result.exit != 0 && mustWork {
		c.violate(teardownRefuses, "everything is delivered, but: %s", result.found)
	}
	if result.exit != 0 && chance(r, 50) {
		result = c.command("teardown", "--abandon", "--reason", "retired")
	}
	if result.exit != 0 {
		return
	}
	c.audit()
	if slices.ContainsFunc(c.events, func(e *event) bool { return e.oversized && e.inTable }) || len(c.events) > 1000 || chance(r, 50) {
		c.firstStart(startNow)
	} else {
		c.firstStart(startSnapshot)
	}
}

// inspect runs a command that must change nothing.
func (c *connector) inspect(r *rand.Rand) {
	c.command(strings.Fields(pick(r, "check", "status", "config", "checkpoint show", "parked list", "setup --dry-run",
		"list --topic "+c.kafka.checkpoints, "recover --dry-run", "teardown --dry-run", "purge --older-than 0s --dry-run"))...)
}

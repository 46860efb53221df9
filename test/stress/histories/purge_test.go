package histories

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// purgeStep purges with random flags. The audit that follows every step checks what was deleted.
func (c *connector) purgeStep(r *rand.Rand) {
	age := pick(r, "0s", "0s", "1d", "7d")
	if c.world.created == noTime {
		age = "0s"
	}
	args := []string{"purge", "--older-than", age}
	if c.world.partitioned && chance(r, 70) {
		c.app.advanceTo(present) // or the partition that the application writes could be dropped
		if chance(r, 40) {
			c.longRead(r)
		}
		args = append(args, "--drop-partitions")
	} else {
		c.sometimesBusy(r)
	}
	if chance(r, 20) && len(c.events) < 1000 {
		args = append(args, "--batch-size", "3")
	}
	if chance(r, 20) {
		args = append(args, "--rate", "20000")
	}
	if chance(r, 15) {
		args = append(args, "--include-left-out")
	}
	c.purged = true
	c.command(args...)
}

// purgeEverything requires that a healthy connector can purge every delivered row, and a polling relay's rows too. It
// returns the result of the last purge.
func (c *connector) purgeEverything() result {
	c.app.endTransactions()
	mustWork := c.caughtUp() && !c.doubts() && !c.idsReused && !c.swappedUnprovable() && !c.leftOutUnknown() && !c.attachedAndUpdated()
	args := []string{"purge", "--older-than", "0s"}
	result := c.command(args...)
	c.audit()
	if !mustWork && !c.intact() {
		return result
	}
	kept := func() []*event { return filter(c.keptRows(), func(e *event) bool { return !e.unverified }) }
	keptNeedlessly := func() []*event { return slices.DeleteFunc(kept(), (*event).needsConsent) }
	if len(keptNeedlessly()) > 0 {
		// Rows may have been locked by marking, or may wait for a comparison that the output suggests.
		r := newRandom(c.world.seed)
		if advice := result.advice(); advice != nil && advice[0] == "recover" {
			c.follow(result, r)
		}
		if c.swapped { // without an event, a MySQL checkpoint takes up to a minute to pass the swap
			c.transact(r, false, randomKey(r))
		}
		c.repair(r)
		time.Sleep(500 * time.Millisecond)
		result = c.command(args...)
		c.audit()
	}
	if mustWork && len(keptNeedlessly()) > 0 && !c.doubts() {
		c.violate(purgeRefuses, "purge keeps the delivered %s", describe(keptNeedlessly()))
	}
	result = c.giveUpKeptRows(args, result)
	if !mustWork {
		return result
	}
	if len(kept()) > 0 && !c.doubts() {
		c.violate(purgeRefuses, "the operator gave up what purge named, but it keeps the delivered %s", describe(kept()))
	}
	c.purgePolled(args, result)
	return result
}

// keptRows returns the delivered rows that are still in the table, with the payloads that they were inserted with.
func (c *connector) keptRows() []*event {
	return filter(c.events, func(e *event) bool { return e.inTable && e.delivered() && e.version == 0 && !e.relayedTwice })
}

// purgePolled requires that a purge has named the flag that deletes a polling relay's rows, and that the flag works.
func (c *connector) purgePolled(args []string, result result) {
	polled := func(e *event) bool { return e.inTable && e.polled }
	if !slices.ContainsFunc(c.events, polled) {
		return
	}
	if !strings.Contains(result.stdout+result.fix, "--include-left-out") {
		c.violate(purgeKeepsLeftOut, "purge keeps the rows that the polling relay published, and names no flag for them")
		return
	}
	c.command(append(args, "--include-left-out")...)
	c.audit()
	if left := filter(c.events, polled); len(left) > 0 && !c.doubts() {
		c.violate(purgeKeepsLeftOut, "purge --include-left-out keeps %s", describe(left))
	}
}

// leftOutUnknown reports whether too many rows were left out to list them, and no column tells them from later ones.
func (c *connector) leftOutUnknown() bool {
	return c.world.earlierRows > 16_000 && c.world.ids == uuidIDs && c.world.created == noTime
}

// attachedAndUpdated reports whether updates have erased what shows that a row was inserted after its partition was attached.
func (c *connector) attachedAndUpdated() bool {
	return c.world.attaches && slices.ContainsFunc(c.events, func(e *event) bool { return e.updated })
}

// checkMarking requires that a healthy connector marks every delivered row.
func (c *connector) checkMarking() {
	if c.env["OUTBOXD_MARK_DELIVERED"] == "" || !c.caughtUp() || c.doubts() || c.idsReused || c.swapped || c.leftOutUnknown() || c.attachedAndUpdated() {
		return
	}
	var unmarked []*event
	marked := poll(patience/4, func() bool {
		c.audit()
		unmarked = filter(c.keptRows(), func(e *event) bool { return !e.marked && !e.unverified && !e.looksLost() })
		return len(unmarked) == 0
	})
	if !marked {
		c.violate(markingRefuses, "%s is delivered but stays unmarked", describe(unmarked))
	}
}

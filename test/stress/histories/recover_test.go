package histories

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
)

// recoveryOutcome says how a history's recoveries from a lost log went.
type recoveryOutcome struct {
	counted bool   // the application kept its rows, and their order could be known
	refusal string // why one of those recoveries needed a further flag or setting
}

// acceptedGap is a recovery with --accept-gap whose output says that it did not publish some rows.
type acceptedGap struct{ rows int }

var notPublished = regexp.MustCompile(`(\d+)\s+(?:missing|unknown)\s+rows?\s+\(`)

// rowsGivenUp returns the number of rows that the output of recover says will not be published, although they may be missing.
func rowsGivenUp(output string) int { return sumOfMatches(notPublished, output) }

// sumOfMatches adds up the numbers that the first group of a pattern matches.
func sumOfMatches(pattern *regexp.Regexp, text string) (sum int) {
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		n, _ := strconv.Atoi(match[1])
		sum += n
	}
	return sum
}

// recoverStep runs recover whether or not anything is wrong.
func (c *connector) recoverStep(r *rand.Rand) {
	c.stop()
	c.sometimesBusy(r)
	c.persist(r, "recover")
}

// recover runs recover. If the log was lost and this is the first attempt, it judges whether a refusal was called for.
func (c *connector) recover(args []string) result {
	c.stop()
	flagless := !slices.ContainsFunc(args[1:], func(arg string) bool { return arg != "--yes" })
	if !c.logLost || !flagless {
		return c.command(args...)
	}
	c.logLost = false
	c.kafka.sync()
	c.audit()
	missing := filter(c.events, (*event).owed)
	provable, evidence := c.recoveryProvable(missing) && !c.relayRecordsGone() && !c.rowsLookLost(), c.evidenceOfDeletions()
	ordinary := provable && c.recoveryOrdinary(missing)

	result := c.command(args...)
	refused := result.code == "decision_needed" || result.code == "snapshot_order_needed"
	c.recovery.counted = c.recovery.counted || provable
	if refused && provable {
		c.recovery.refusal = result.found
		c.detail("this recovery could have been proven")
	}
	if refused && ordinary {
		c.violate(recoverRefuses, "%s", result.found)
	}
	if result.exit == 0 && evidence != nil {
		c.violate(recoverIgnoresDeletions, "recover asked nothing, although events are gone and Kafka shows the deletion of %s", evidence)
	}
	return result
}

// recoveryProvable reports whether the application kept its rows, and the missing ones can be published in order.
func (c *connector) recoveryProvable(missing []*event) bool {
	if c.tampered || c.restored || slices.ContainsFunc(c.events, func(e *event) bool { return e.deletedByApp }) {
		return false
	}
	overtaken := false
	eachPair(filter(c.events, func(e *event) bool { return e.excluded == "" }), func(a, b *event) {
		overtaken = overtaken || (a.owed() && (b.delivered() || b.parked && !a.parked))
	})
	if c.gapOpen || c.world.idsMayMislead() {
		missing = filter(c.events, func(e *event) bool { return e.excluded == "" }) // the rows must also show that the missing ones follow the delivered ones
	}
	return !overtaken && !c.sortKeyRefuted() && c.orderKnown(missing)
}

// sortKeyRefuted reports whether delivered events may contradict the key by which the rows are sorted.
func (c *connector) sortKeyRefuted() bool {
	misleads := func(e *event) bool { return e.competedWith != nil && c.world.timesMislead(e.competedWith, e) }
	arbitrary := c.env["OUTBOXD_SNAPSHOT_ORDER_BY"] != "" // the operator sets it only to break ties
	return c.world.ids != serialIDs && (arbitrary || slices.ContainsFunc(c.events, misleads))
}

// recoveryOrdinary reports whether nothing but writes, stops and retention preceded the loss, and the missing rows are
// evidently new. Such a recovery must never need a decision.
func (c *connector) recoveryOrdinary(missing []*event) bool {
	if c.unusual || c.doubts() || c.world.connectors > 1 || c.world.created == noTime {
		return false
	}
	return len(missing) > 0 && !slices.ContainsFunc(missing, func(e *event) bool { return e.age > 0 })
}

// evidenceOfDeletions returns a deleted event whose record Kafka still has, if undelivered events were deleted too. It
// returns nil where purging could explain the deletion, or the topic has no rows left to compare with.
func (c *connector) evidenceOfDeletions() *event {
	gone := slices.ContainsFunc(c.events, func(e *event) bool {
		return e.lost && e.deletedByApp && !e.delivered() && e.excluded == "" && !e.parked
	})
	if !gone || c.purged || c.env["OUTBOXD_PURGE_AFTER"] != "" || c.idsReused || c.tampered || c.recoveries > 0 || c.onlySingleDeletions() {
		return nil
	}
	for _, e := range c.events {
		sameTopic := func(other *event) bool { return other.inTable && other.aggregateType == e.aggregateType }
		// Old rows that were deleted before later ones are a sign of a clean-up by age, which leaves the gap's rows alone.
		outlives := func(other *event) bool { return other.inTable && other.delivered() && other.n > e.n }
		byAge := (c.world.backdated || e.beforeImport) && slices.ContainsFunc(c.events, outlives)
		if e.deletedByApp && e.inKafka() && !byAge && slices.ContainsFunc(c.events, sameTopic) {
			return e
		}
	}
	return nil
}

// onlySingleDeletions reports whether the application has deleted at most ten delivered rows, and none of the newest 100.
func (c *connector) onlySingleDeletions() bool {
	delivered := filter(c.events, (*event).delivered)
	deleted := func(e *event) bool { return e.deletedByApp }
	return len(filter(delivered, deleted)) <= 10 && !slices.ContainsFunc(delivered[max(0, len(delivered)-100):], deleted)
}

// checkRecovered requires, of a connector that has caught up, the rows that a successful recover had to publish.
func (c *connector) checkRecovered() {
	c.excuseHiddenByMove()
	c.excuseTakenForRead()
	lacking := c.confirm(c.events, func(e *event) bool { return e.recovered && e.owed() && !e.parked })
	if len(lacking) > 0 {
		c.violate(recoverAbandons, "recover succeeded and gave nothing up, but Kafka lacks %s", describe(lacking))
	}
	for _, gap := range c.acceptedGaps {
		lacking := c.confirm(c.events, func(e *event) bool { return e.givenUp == gap && e.inTable && !e.delivered() && !e.parked })
		if len(lacking) > gap.rows {
			c.violate(recoverAbandons, "recover gave up %d rows, but Kafka lacks %s", gap.rows, describe(lacking))
		}
	}
}

package histories

import (
	"regexp"
	"slices"
	"strings"
)

// A delivered row stays delivered, whatever has changed since. The checks in this file hold even if the operator has pasted
// a flag that waives a guarantee, because outboxd should not have printed that flag.

// intact reports whether nothing was lost: every event is delivered or was left out on purpose, and the checkpoint has
// followed the table from its first start.
func (c *connector) intact() bool {
	lost := func(e *event) bool {
		return e.passedOver || (!e.delivered() && !e.undone && (e.excluded == "" || e.givenUp != nil))
	}
	return !c.tampered && !c.idsReused && !slices.ContainsFunc(c.events, lost)
}

// unprovable returns why neither Kafka nor the checkpoint can show that a delivered row was delivered, or nil.
func (c *connector) unprovable(e *event) *excuse {
	deleted := func(e *event) bool { return e.deletedByApp || e.undone }
	passedOver := func(e *event) bool { return e.passedOver }
	deletedAndLost := e.exposedToLoss && slices.ContainsFunc(c.events, deleted)
	switch {
	case deletedAndLost && e.otherForm: // the table may have been emptied, so the record may be another row's
		return countSpoiled
	case e.retypedInLoss && e.otherForm && c.world.created == noTime && c.world.ids != uuidIDs:
		return looksRefilled
	case e.inKafka():
		return nil
	case e.beforeImport:
		return relayRecordGone
	case e.unverified && c.world.idsMayMislead() && (e.exposedToLoss || slices.ContainsFunc(c.events, passedOver)):
		return amongImported
	case c.tampered:
		return historyReplaced
	case deletedAndLost, e.exposedToGap && slices.ContainsFunc(c.events, deleted):
		return countSpoiled
	case c.world.ids == uuidIDs && c.world.created == noTime && (e.movedInLoss || (e.exposedToLoss && (len(e.retained) == 0 || c.leftOutUnknown()))):
		return noKeys
	case (e.exposedToLoss || e.exposedToGap) && c.looksTruncated(e):
		return idsFellBack
	}
	return nil
}

// looksTruncated reports whether purging may have deleted the highest id and left a row with a lower one, which was written
// later or is kept after a move. A TRUNCATE leaves the same table. Creation times tell the two apart, unless the kept rows
// are too many to list, or a gap may hide a table swap.
func (c *connector) looksTruncated(e *event) bool {
	undated := c.world.created == noTime
	kept := e.needsConsent() && c.world.ids != uuidIDs
	return c.purged && (((undated || e.exposedToGap) && c.world.idsMayMislead()) || (kept && (undated || c.tooManyToList() || e.exposedToGap)))
}

var unknownRows = regexp.MustCompile(`(\d+) rows are unknown`)

// noteDoubts records whether a recovery has had more to doubt than the imported rows without a record. Those alone are no
// reason to publish anything.
func (c *connector) noteDoubts(recovery result) {
	imported := filter(c.events, func(e *event) bool { return e.inTable && e.beforeImport && !e.inKafka() })
	c.otherDoubts = c.otherDoubts || c.gapOpen || c.tampered || sumOfMatches(unknownRows, recovery.found) > len(imported)
}

// judgeResent judges another copy of an event that the checkpoint covered, which has arrived behind a newer event.
func (c *connector) judgeResent(e, newer *event) {
	hasItsID := func(other *event) bool { return other != e && other.table == e.table && other.id == e.id }
	switch why := c.unprovable(e); {
	case slices.ContainsFunc(c.events, hasItsID):
		c.excuse(reusedID, e)
	case e.version > 0:
		c.excuse(newPayload, e)
	case e.forgotten:
		c.excuse(historyReplaced, e)
	case why == relayRecordGone && !c.otherDoubts:
		c.violate(resent, "%s was published again, behind %s, although only imported rows were in doubt", e, newer)
	case why != nil:
		c.excuse(why, e)
	default:
		c.violate(resent, "%s was published again, behind %s", e, newer)
	}
}

// excuseUnprovable counts the excuses of the rows whose delivery cannot be shown, and returns the other rows.
func (c *connector) excuseUnprovable(rows []*event) []*event {
	return filter(rows, func(e *event) bool {
		why := c.unprovable(e)
		if why != nil {
			c.excuse(why, e)
		}
		return why == nil
	})
}

// checkVerifyPasses judges the last verify, before which the operator has followed the advice of an earlier one.
func (c *connector) checkVerifyPasses(last result) {
	if last.exit == 0 || c.takenForOneTransaction(last) != nil || !c.intact() || c.hasUpdatedPayload() || !c.inOrder() || len(c.kafka.open) > 0 || c.relayRecordLooksAltered() {
		return
	}
	rows := filter(c.events, func(e *event) bool { return e.inTable && e.delivered() })
	if strings.Contains(last.found, " altered") || len(c.excuseUnprovable(rows)) == len(rows) {
		c.violate(neverVerified, "nothing was lost, and the operator followed the advice, but: %s", last.found)
	}
}

// checkAllPurged requires that the delivered rows are gone in the end. If purge asks for a boundary, the operator names one
// before every row.
func (c *connector) checkAllPurged(last result) {
	if len(c.keptRows()) == 0 || !c.intact() || c.attachedAndUpdated() || c.leftOutUnknown() {
		return
	}
	if strings.Contains(last.stdout+last.fix, "--from-id") {
		for _, table := range c.tables() {
			args := append([]string{"purge", "--older-than", "0s", "--table", table}, c.earliestBoundary()...)
			c.giveUpKeptRows(args, c.command(args...))
		}
		c.audit()
		left := filter(c.events, func(e *event) bool { return e.inTable && e.delivered() })
		if len(left) < sumOfMatches(keptAsAltered, last.stdout) {
			c.violate(purgedAltered, "purge with a boundary deleted a row that it had kept as altered")
		}
	}
	if kept := c.excuseUnprovable(c.keptRows()); len(kept) > 0 {
		c.violate(neverPurged, "nothing was lost, and the operator followed the advice, but purge keeps %s", describe(kept))
	}
}

var keptAsAltered = regexp.MustCompile(`(\d+) delivered \(altered\)`)

func (c *connector) earliestBoundary() []string {
	switch {
	case c.world.created != noTime:
		return []string{"--since", placeholderValues["TIME"]}
	case c.world.ids == uuidIDs:
		return []string{"--from-id", "00000000-0000-0000-0000-000000000000"}
	}
	return []string{"--from-id", "0"}
}

package histories

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// scope selects events by their age or their id.
type scope struct {
	id     string
	since  string
	maxAge time.Duration
}

var everything = scope{maxAge: 1000 * day}

// randomScope returns a scope whose bound lies well between two periods.
func (c *connector) randomScope(r *rand.Rand) scope {
	if c.world.created == noTime {
		return everything
	}
	hourAgo := time.Now().UTC().Add(-time.Hour).Format(time.RFC3339)
	return pick(r, everything, everything,
		scope{since: "2h", maxAge: 2 * time.Hour}, scope{since: hourAgo, maxAge: time.Hour}, scope{since: "5d", maxAge: 5 * day})
}

// scopeOfOne returns the scope of one of the events, so that what verify finds about others cannot hide a wrong answer.
// It prefers an event that could be mistaken for a parked one, or else for any other.
func (c *connector) scopeOfOne(events []*event, r *rand.Rand) scope {
	if c.world.ids == uuidIDs {
		return everything
	}
	for _, others := range [][]*event{c.history.events, filter(c.history.events, func(e *event) bool { return e.parked })} {
		ambiguous := filter(events, func(e *event) bool {
			return slices.ContainsFunc(others, func(other *event) bool {
				return other != e && other.id == e.id && other.aggregateType == e.aggregateType
			})
		})
		if len(ambiguous) > 0 {
			events = ambiguous
		}
	}
	return scope{id: pick(r, events...).id, maxAge: everything.maxAge}
}

func (s scope) flags() []string {
	if s.id != "" {
		return []string{"--from-id", s.id, "--to-id", s.id}
	}
	if s.since == "" {
		return nil
	}
	return []string{"--since", s.since}
}

func (s scope) of(events []*event) []*event {
	return filter(events, func(e *event) bool { return e.age <= s.maxAge && (s.id == "" || s.id == e.id) })
}

func (c *connector) verifyStep(r *rand.Rand) {
	s := c.randomScope(r)
	if owed := filter(c.events, (*event).owed); len(owed) > 0 && chance(r, 30) {
		s = c.scopeOfOne(owed, r)
	}
	if chance(r, 30) {
		c.verifyAndFollowAdvice(s)
	} else {
		c.verify(s)
	}
}

func (c *connector) verifyAndFollowAdvice(s scope) (last result) {
	result := c.verify(s)
	if result.exit == 0 || result.advice() == nil {
		return result
	}
	r := newRandom(c.world.seed)
	c.follow(result, r)
	c.repair(r)
	return c.verify(s)
}

// verify runs verify --wait. Exit code 0 must mean that nothing in scope is owed, and a healthy connector must get it.
func (c *connector) verify(s scope) result {
	healthy := c.healthy()
	wait := "--wait=500ms"
	if healthy {
		wait = "--wait=30s"
	}
	inScope := s.of(c.events)
	result := c.command(append([]string{"verify", wait, "--allow-repeats"}, s.flags()...)...)
	if result.exit != 0 {
		if healthy {
			c.judgeRefusal(result)
		}
		return result
	}
	if owed := c.unaccounted(inScope); len(owed) > 0 {
		c.violate(verifyPassesLoss, "verify %sexits with 0, but Kafka lacks %s", strings.Join(append(s.flags(), ""), " "), describe(owed))
	}
	if lost := c.evidentLosses(inScope); len(lost) > 0 {
		c.violate(verifyPassesLoss, "verify %sexits with 0, but the consumer lacks %s", strings.Join(append(s.flags(), ""), " "), describe(lost))
	}
	return result
}

// judgeRefusal judges a verify that fails for a healthy connector. It may be undecided about a copy that looks truncated,
// but only until a recovery has compared that with Kafka.
func (c *connector) judgeRefusal(refusal result) {
	c.audit()
	if e := c.outlivedByLowerID(); e != nil && c.swapUnexamined && refusal.code == "verify_undecided" {
		c.excuse(copyLooksTruncated, e)
		return
	}
	if e := c.takenForOneTransaction(refusal); e != nil {
		c.excuse(oneMillisecond, e)
		return
	}
	c.violate(verifyRefuses, "everything is delivered or excluded, but: %s", refusal.found)
}

var onlyOutOfOrder = regexp.MustCompile(`^\d+ records? (is|are) out of order$`)

// takenForOneTransaction returns an event that explains why verify has found nothing but a wrong order, or nil. It follows
// one with a higher id whose record has the same timestamp, and an update may have given both rows one transaction id.
func (c *connector) takenForOneTransaction(refusal result) (found *event) {
	if c.world.database != postgres || !onlyOutOfOrder.MatchString(refusal.found) {
		return nil
	}
	var events []*event
	stamps := map[*event]int64{}
	for _, name := range c.kafka.topicNames(c.destination) {
		for _, r := range c.kafka.find(c.destination.cluster, name).retained {
			events, stamps[r.event] = append(events, r.event), r.Timestamp.UnixMilli()
		}
	}
	eachPair(events, func(a, b *event) {
		first, _ := strconv.ParseInt(a.id, 10, 64)
		second, _ := strconv.ParseInt(b.id, 10, 64)
		if a.n < b.n && first > second && stamps[a] == stamps[b] && a.rewritten && b.rewritten {
			found = b
		}
	})
	return found
}

// outlivedByLowerID returns a deleted row that was followed by a row with a lower id, or nil.
func (c *connector) outlivedByLowerID() *event {
	for i, e := range c.events {
		id, err := strconv.ParseInt(e.id, 10, 64)
		isLower := func(later *event) bool {
			laterID, _ := strconv.ParseInt(later.id, 10, 64)
			return laterID < id
		}
		if err == nil && !e.inTable && slices.ContainsFunc(c.events[i+1:], isLower) {
			return e
		}
	}
	return nil
}

// unaccounted returns the events that are neither delivered, excluded nor parked.
func (c *connector) unaccounted(events []*event) []*event {
	c.excuseHiddenByMove()
	c.excuseTakenForRead()
	return c.confirm(events, func(e *event) bool { return e.owed() && !e.parked })
}

// excuseHiddenByMove excuses the rows whose absence only their topic could show, because the tally does not.
func (c *connector) excuseHiddenByMove() {
	for _, e := range c.events {
		if e.traceless && e.owed() && e.missedBy != c.destination && c.world.start == startRelay && c.world.idsMayMislead() {
			e.exclude("a move")
			c.excuse(hiddenByMove, e)
		}
	}
}

const byBlindTally = "the tally"

// excuseTakenForRead excuses the unread rows that the tally cannot show, once retention has trimmed their topic, so that
// Kafka cannot show them either.
func (c *connector) excuseTakenForRead() {
	anyDeleted := slices.ContainsFunc(c.events, func(e *event) bool { return e.delivered() && !e.inTable })
	for _, e := range filter(c.events, func(e *event) bool { return e.committed && !e.delivered() && e.excluded == "" }) {
		twins := filter(c.events, func(other *event) bool { return other.delivered() && other.table == e.table && other.id == e.id })
		var why *excuse
		switch {
		case e.traceless && ((anyDeleted && c.world.ids == uuidIDs) || c.world.start == startRelay): // no history lasts an hour
			why = uncounted
		case e.traceless && len(twins) > 0:
			why = unloggedTwin
		case e.passedOver && slices.ContainsFunc(twins, func(twin *event) bool { return twin.undone }):
			why = passedOverTwin
		}
		if why != nil && c.kafka.trimmed(c.topicOf(e)) {
			e.exclude(byBlindTally)
			e.purgeable = true
			c.excuse(why, e)
		}
	}
}

// healthy reports whether verify has nothing to object to.
func (c *connector) healthy() bool {
	if !c.caughtUp() || c.doubts() || c.idsReused || c.swappedUnprovable() || c.hasUpdatedPayload() || c.rowsLookLost() || c.relayRecordLooksAltered() {
		return false
	}
	// The rows of the lost records may be gone, so verify reports the topic itself.
	if len(c.openLosses) > 0 {
		return false
	}
	// Another connector's open transaction would hide this one's records.
	if len(c.kafka.open) > 0 {
		return false
	}
	return c.inOrder() && !c.relayRecordsGone()
}

// inOrder reports whether the records that Kafka has kept are in the order of their events.
func (c *connector) inOrder() bool {
	inOrder := true
	eachPair(filter(c.events, (*event).delivered), func(a, b *event) {
		repeatedOutOfOrder := a.copies > 1 && len(a.retained) > 0 && len(a.retained) < a.copies
		inOrder = inOrder && a.arrival < b.arrival && !repeatedOutOfOrder
	})
	for _, name := range c.kafka.topicNames(c.destination) { // a recovery may have added events that were elsewhere before
		var firstCopies []*event
		for _, r := range c.kafka.find(c.destination.cluster, name).retained {
			if r.event.owner == c && !r.replay && !slices.Contains(firstCopies, r.event) {
				firstCopies = append(firstCopies, r.event)
			}
		}
		eachPair(firstCopies, func(first, second *event) { inOrder = inOrder && first.n < second.n })
	}
	return inOrder
}

// relayRecordsGone reports whether a row from before the import has no record, which alone could vouch for it.
func (c *connector) relayRecordsGone() bool {
	return slices.ContainsFunc(c.events, func(e *event) bool { return e.inTable && e.beforeImport && !e.inKafka() })
}

// swappedUnprovable reports whether the table was replaced, and Kafka cannot vouch for all of the copy's rows.
func (c *connector) swappedUnprovable() bool {
	return c.swapped && slices.ContainsFunc(c.events, func(e *event) bool { return e.inTable && !e.inKafka() })
}

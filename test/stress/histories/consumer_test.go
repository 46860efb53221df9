package histories

import "slices"

// A connector's consumer follows the moves that the operator meant, and no others. It is as slow as a consumer may be: it
// reads a record only just before retention deletes it, or when it finishes its topics for a planned move. So whatever an
// accident takes from its topics, it has not read.

// moveConsumer makes the consumer finish its topics, and then read those of d from their beginning.
func (c *connector) moveConsumer(d destination) {
	for _, e := range c.events {
		e.read = e.consumable()
	}
	c.subscribed = d
}

// hasRecordIn reports whether a destination still has a record of the event, even a replayed one.
func (e *event) hasRecordIn(d destination) bool {
	return slices.Contains(e.retained, d) || slices.Contains(e.replays, d)
}

// consumable reports whether the consumer has read the event, or still can.
func (e *event) consumable() bool { return e.read || e.hasRecordIn(e.owner.subscribed) }

// stranded reports whether Kafka has acknowledged the event, but the consumer will never see it.
func (e *event) stranded() bool { return e.delivered() && !e.consumable() }

// misdirected reports whether the connector publishes the event's topic where no consumer reads, and has sent it there.
func (e *event) misdirected() bool {
	return e.owner.destination != e.owner.subscribed && slices.Contains(e.places, e.owner.destination)
}

// erased reports whether the event was published to today's topic before that was deleted, and not since.
func (e *event) erased() bool { return slices.Contains(e.erasedFrom, e.owner.destination) }

// onlyReplayedHere reports whether the event went to another place, and came to today's by a replay, which leaves no trace
// in the checkpoint.
func (e *event) onlyReplayedHere() bool {
	return e.rescuedByReplay && e.places[0] != e.owner.destination
}

// wasElsewhere reports whether the event has been in another place than today's.
func (e *event) wasElsewhere() bool {
	return slices.ContainsFunc(e.places, func(d destination) bool { return d != e.owner.destination })
}

// looksLost reports whether somebody who knows neither the consumer nor the operator's intentions may take the row's event
// for lost.
func (e *event) looksLost() bool {
	c := e.owner
	return e.inTable && !e.inKafka() && (len(e.erasedFrom) > 0 || e.cutFrom == c.destination || (c.returned && e.wasElsewhere()))
}

// rowsLookLost reports whether verify may fail although the consumer has every event.
func (c *connector) rowsLookLost() bool { return slices.ContainsFunc(c.events, (*event).looksLost) }

// checkConsumerHas requires that the consumer has the events of the rows that outboxd has deleted.
func (c *connector) checkConsumerHas(purged []*event) {
	var wrong []*event
	for _, e := range c.confirm(purged, func(e *event) bool { return e.stranded() && !e.purgeable }) {
		switch hidden := c.hiddenLoss(e); {
		case e.writtenOff != nil:
			c.excuse(e.writtenOff, e)
		case e.misdirected():
			c.excuse(wrongTopicInUse, e)
		case hidden != nil:
			c.excuse(hidden, e)
		case e.expiredBeforeFailback():
			c.excuse(failback, e)
		default:
			wrong = append(wrong, e)
		}
	}
	if len(wrong) > 0 {
		c.violate(purgedStranded, "outboxd deleted %s", describe(wrong))
	}
}

// expiredBeforeFailback reports whether a copy lacked the event, and the connector is back where its record has expired.
func (e *event) expiredBeforeFailback() bool {
	return e.cutFrom != (destination{}) && e.places[0] == e.owner.destination && !e.erased()
}

// cutFromEarlierCopy reports whether a copy lacked the event, and the connector has moved on from there.
func (e *event) cutFromEarlierCopy() bool {
	return e.cutFrom != (destination{}) && e.cutFrom != e.owner.destination
}

// topicOf returns the topic to which the connector would publish an event now.
func (c *connector) topicOf(e *event) *topic {
	return c.kafka.find(c.destination.cluster, c.destination.prefix+e.aggregateType)
}

// evidentLosses returns the stranded events that verify must report, and counts the excuses of the others.
func (c *connector) evidentLosses(events []*event) []*event {
	wanted := func(e *event) bool {
		return e.stranded() && e.inTable && e.settled && !e.leftOut && e.writtenOff == nil
	}
	if len(c.confirm(events, wanted)) == 0 {
		return nil
	}
	c.audit()
	showsCopy := func(e *event) bool { return e.copiedWithRow && !e.deletedByApp }
	return filter(filter(events, wanted), func(e *event) bool {
		switch hidden := c.hiddenLoss(e); {
		case e.misdirected():
			c.excuse(wrongTopicInUse, e)
		case hidden != nil:
			c.excuse(hidden, e)
		case e.erased() && !e.onlyReplayedHere(), c.cameBackAfter(e) && !e.cutFromEarlierCopy():
			return true
		case e.expiredBeforeFailback():
			c.excuse(failback, e)
		case e.cutFrom != c.destination || len(c.topicOf(e).copiedEvents()) == 0:
			c.excuse(looksLikeMove, e)
		case !slices.ContainsFunc(c.topicOf(e).copiedEvents(), showsCopy):
			c.excuse(copyWithoutRows, e)
		case (c.world.ids == uuidIDs || c.world.idsMayMislead()) && c.world.created == noTime:
			c.excuse(copyWithoutKeys, e)
		case c.tooManyToList() && c.world.pastCommits && !c.world.timestamps && e.age > 0: // the records got the current time
			c.excuse(copyOfLateRecords, e)
		default:
			return true
		}
		return false
	})
}

// cameBackAfter reports whether the connector had published to today's place before it sent an event elsewhere.
func (c *connector) cameBackAfter(e *event) bool {
	return e.places[0] != c.destination && slices.ContainsFunc(c.events, func(earlier *event) bool {
		return earlier.settled && !earlier.forgotten && !earlier.unverified && earlier.firstCopy < e.firstCopy && earlier.places[0] == c.destination
	})
}

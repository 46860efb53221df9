package histories

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// In an unattended world the connector recovers from a lost position by itself. The operator repairs only what it stops
// for, and the model must justify the reason that the stop gives.

// Parts of the connector's log.
const (
	comparingLine = "looking for the missed events"
	intentLine    = `"action":"recover"`
	recoveredLine = "recovered from a lost position"
	refusalText   = "automatic recovery has stopped"
)

// maxStreak is the number of recoveries in quick succession after which the connector may stop.
const maxStreak = 5

// automaticRecoveries counts the outcomes of automatic recoveries.
type automaticRecoveries struct {
	finished, killed int
	stops            []string // the name of each one's reason
}

// attempt is what the model knew when an instance started. The history continues while the instance recovers, so it may
// have seen that state or a later one.
type attempt struct {
	reasons    []stopReason
	deletions  bool // there was evidence of them
	recoveries int  // in its log, as far as the model has noticed
}

var lossKinds = []*stepKind{
	{name: "lost log and restart", play: (*connector).loseLogAndRestart},
	{name: "lost log with unsaved events", play: (*connector).loseLogWithUnsavedEvents},
	{name: "lost log and killed recovery", play: (*connector).loseLogAndKillRecovery},
}

// withLosses inserts one or two lost logs, and sometimes a bulk write before them.
func withLosses(steps []step, w world, r *rand.Rand) []step {
	for range 1 + r.IntN(2) {
		loss := step{kind: pick(r, lossKinds...), connector: r.IntN(w.connectors), seed: r.Uint64()}
		steps = slices.Insert(steps, r.IntN(len(steps)+1), loss)
	}
	if chance(r, 25) {
		steps = slices.Insert(steps, 0, step{kind: bulkWrite, seed: r.Uint64()})
	}
	return steps
}

var bulkWrite = &stepKind{name: "bulk write", play: (*connector).writeBulk}

// writeBulk delivers so many events that a recovery can omit the beginning of their topic.
func (c *connector) writeBulk(r *rand.Rand) {
	s, first := c.app.writers[0], len(c.history.events)
	c.app.transactions++
	events := make([]*event, 1200)
	for i := range events {
		events[i] = c.newEvent(fmt.Sprint("bulk", first+i, "-1"))
	}
	s.exec("BEGIN", c.insertSQL(s, c.table, events...))
	for i, id := range s.column(fmt.Sprintf("SELECT id FROM %s WHERE n >= %d ORDER BY n", c.table, first)) {
		events[i].id = id
	}
	c.app.commit(s)
	c.note("commits %d events", len(events))
	c.committed(events)
	c.repair(r)
}

// loseLogAndRestart lets the application write during the recovery.
func (c *connector) loseLogAndRestart(r *rand.Rand) {
	c.outage(r)
	c.discardLog()
	c.startUntil(pick(r, comparingLine, intentLine))
	c.transact(r, false, randomKey(r))
	c.repair(r)
}

// loseLogWithUnsavedEvents loses the log while Kafka has events that the checkpoint does not cover.
func (c *connector) loseLogWithUnsavedEvents(r *rand.Rand) {
	c.repair(r)
	c.stop()
	interval := c.env["OUTBOXD_CHECKPOINT_INTERVAL"]
	c.set("OUTBOXD_CHECKPOINT_INTERVAL", "1m")
	c.start()
	for range 2 {
		c.write(r)
		poll(patience, func() bool { return !c.running() || len(c.awaited()) == 0 })
	}
	c.kill()
	c.set("OUTBOXD_CHECKPOINT_INTERVAL", interval)
	c.loseLog(r)
}

// loseLogAndKillRecovery may leave the unfinished recovery to the following steps.
func (c *connector) loseLogAndKillRecovery(r *rand.Rand) {
	c.outage(r)
	c.discardLog()
	c.startUntil(pick(r, comparingLine, intentLine, intentLine))
	time.Sleep(time.Duration(r.IntN(40)) * time.Millisecond)
	if c.running() {
		log := &c.instance.stderr
		c.kill()
		if log.count(comparingLine) > 0 && log.count(recoveredLine) == 0 && c.lastExit.exit < 0 {
			c.automatic.killed++
		}
	}
	c.write(r)
	if chance(r, 60) {
		c.repair(r)
	}
}

// startUntil starts the connector, and waits until it logs text or evidently will not.
func (c *connector) startUntil(text string) {
	c.start()
	poll(patience, func() bool {
		if !c.running() || c.instance.stderr.count(text) > 0 {
			return true
		}
		s := c.status()
		return s.CaughtUp || s.Paused != nil
	})
}

func (c *connector) beginAttempt() {
	c.attempt = attempt{}
	if c.logUnusable {
		c.attempt.reasons = c.reasonsToStop()
		c.attempt.deletions = c.logLost && c.evidenceOfDeletions() != nil
	}
}

// noticeRecovery updates the model if the instance has reported a recovery.
func (c *connector) noticeRecovery() {
	logged := c.instance.stderr.count(recoveredLine)
	if logged == c.attempt.recoveries {
		return
	}
	c.note("the connector has recovered")
	c.attempt.recoveries = logged
	c.automatic.finished++
	c.kafka.sync()
	if evidence := c.evidenceOfDeletions(); evidence != nil && c.attempt.deletions {
		c.violate(recoverIgnoresDeletions, "the connector recovered, although events are gone and Kafka shows the deletion of %s", evidence)
	}
	c.recovered(&acceptedGap{}, filter(c.events, func(e *event) bool { return !e.traceless || e.lost }))
}

// judgeStop requires a reason if the instance has left a lost position or its own recovery to the operator.
func (c *connector) judgeStop(stop result) {
	refused := strings.Contains(stop.found, refusalText)
	unfinished := stop.code == "operation_unfinished" && !c.recoveringByCommand
	if !refused && !unfinished && stop.code != "position_lost" {
		return
	}
	if !refused && (c.tampered || c.leftToOperator) { // more than the position is lost, or the reason was given before
		return
	}
	c.noteDoubts(stop)
	c.leftToOperator = stop.code == "operation_unfinished"
	for _, reason := range slices.Concat(c.attempt.reasons, c.reasonsToStop()) {
		if refused && strings.Contains(stop.found, reason.text) {
			c.detail("the stop is justified: %s", reason.name)
			c.automatic.stops = append(c.automatic.stops, reason.name)
			return
		}
	}
	c.violate(stopsNeedlessly, "%s", stop.found)
}

// databaseIsBehind takes the place of the signs of deleted rows if a counter has gone back too, as after TRUNCATE.
const databaseIsBehind = "behind what was published"

// stopReason is a reason for leaving a recovery to the operator.
type stopReason struct {
	name string
	text string // part of the message
}

// reasonsToStop returns the reasons that are true of the model.
func (c *connector) reasonsToStop() (reasons []stopReason) {
	c.kafka.sync()
	c.audit()
	allow := func(applies bool, name string, texts ...string) {
		for _, text := range texts {
			if applies {
				reasons = append(reasons, stopReason{name, text})
			}
		}
	}
	some := func(is func(*event) bool) bool { return slices.ContainsFunc(c.events, is) }
	deleted := some(func(e *event) bool { return e.deletedByApp })
	absent := some(func(e *event) bool { return e.inTable && !e.inKafka() })
	tallyInDoubt := deleted || c.tampered || c.doubts()
	missing := filter(c.events, (*event).owed)

	deletedEvents := some(func(e *event) bool { return e.deletedByApp && !e.discarded() })
	allow(deletedEvents && !c.onlyOldRowsExpired(), "deleted rows", "records in Kafka have no row", "has read is gone", "too young for", "events are not in Kafka", databaseIsBehind)
	allow(c.world.connectors > 1, "shared topics", "records in Kafka have no row")
	allow(!some(func(e *event) bool { return e.inTable && !e.leftOut }), "empty table", "an outbox table is empty")
	allow(c.idsReused, "reused ids", "the id of a different event", databaseIsBehind)
	allow(c.swapped || some(func(e *event) bool { return e.owed() && (e.passedOver || e.bypassed) }), "earlier rows", "from before the checkpoint are not in Kafka")
	allow(absent && (tallyInDoubt || c.leftOutUnknown()), "doubtful rows", "parked or left out on purpose", "retention or compaction")
	allow(!c.recoveryProvable(missing), "order", "cannot be put in order", "later events of the same key", "is unknown: ")
	allow(c.world.idsMayMislead() && !c.orderKnown(c.events), "order", "is unknown: ", "order the events of an aggregate differently")
	allow(!c.inOrder(), "order", "delivered events show") // the operator has reordered them, and within a minute
	allow(c.world.database == postgres && c.world.ids != serialIDs, "untested order", "too few delivered events")
	allow(c.world.ids == uuidIDs && c.world.created == noTime, "order", "no integer")
	allow(c.swapped && c.world.database == postgres, "publication", "the publication needs a repair")
	allow(some(func(e *event) bool { return e.undone }), "undone events", "records in Kafka have no row", "published ids up to", "has read is gone", databaseIsBehind)
	allow(c.relayRecordsGone(), "doubtful rows", "parked or left out on purpose", "retention or compaction")
	allow(some(func(e *event) bool { return e.inTable && e.erased() }), "deleted topic", "later events of the same key", "from before the checkpoint are not in Kafka")
	allow(c.hasUpdatedPayload() || c.relayRecordLooksAltered(), "updated payload", "the id of a different event", "or the row was changed")
	allow(c.world.purgeAfter == "7d" && c.world.backdated && !c.world.pastCommits, "imitated time", "too young for")
	allow(some(func(e *event) bool { return e.inTable && c.unprovable(e) == noKeys }), "no key", "retention or compaction")
	allow(some(func(e *event) bool { return e.inTable && !e.inKafka() && c.looksTruncated(e) }), "lower ids", "has read is gone", "retention or compaction")
	allow(c.streak > maxStreak, "repeated losses", "times in a row")
	return reasons
}

// onlyOldRowsExpired reports whether all deletions are the clean-up job's, and a delivered row shows that the job has
// not reached the gap.
func (c *connector) onlyOldRowsExpired() bool {
	if c.tampered || c.doubts() || c.purged || c.env["OUTBOXD_PURGE_AFTER"] != "" {
		return false
	}
	otherwiseDeleted := func(e *event) bool { return e.deletedByApp && (!e.expired || e.lost) }
	showsJob := func(e *event) bool { return e.inTable && e.delivered() && !e.lost }
	return !slices.ContainsFunc(c.events, otherwiseDeleted) && slices.ContainsFunc(c.events, showsJob)
}

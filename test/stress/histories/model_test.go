package histories

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// event is what the checker knows about one inserted row.
type event struct {
	n             int // identifies the event in its payload, because ids can be reused
	owner         *connector
	table         string
	id            string
	aggregateType string // determines the topic
	key           string
	transaction   int
	age           time.Duration // by how much created_at is backdated
	oversized     bool
	competedWith  *event // the preceding event of its key, whose transaction began after its own

	// The database.
	rowState
	committed bool
	undone    bool // committed after the backup that the server was restored from
	polled    bool // published and marked by the polling relay, before the first start

	// The log.
	earlier       bool        // committed before the connector's first start
	relayedTwice  bool        // the other relay has published it, and outboxd again, but to a wrong first topic
	unverified    bool        // in the table at the import, so that only a purge with a boundary deletes it
	beforeImport  bool        // published by another relay, before the position that the connector took over
	exposedToLoss bool        // committed before the log became unusable
	movedInLoss   bool        // and the connector had not run since a change of its topic or cluster
	retypedInLoss bool        // and it had read no row since a change of the payload's type
	bypassed      bool        // entered the table without entering the log
	traceless     bool        // bypassed, and the log has no entry that hints at it
	publishedBy   int         // bypassed, and in Kafka after the connector's recovery with this number
	missedBy      destination // where the connector was publishing when it became traceless
	lost          bool        // undelivered when the log became unusable
	exposedToGap  bool        // committed before a checkpoint set
	passedOver    bool        // undelivered at a checkpoint set
	recovered     bool        // lost or passed over, and in the table when recover succeeded

	// The operator's decisions.
	givenUp    *acceptedGap // the decision, if it is that
	excluded   string       // the decision that it need not be delivered
	leftOut    bool         // the decision is that of a first start
	purgeable  bool         // left out, and in the table at a purge --include-left-out
	anyOrder   bool         // it may arrive after later events of its key
	mayRepeat  bool         // it may arrive twice, even with exactly-once delivery
	requested  bool         // it looked lost when the operator ran recover
	writtenOff *excuse      // the decision, after its delivery, that the consumer need not get it

	// Kafka.
	unseen           bool // delivered, but neither its row nor its record was left at a recovery
	copies           int
	retained         []destination // of the copies that retention has not deleted
	replays          []destination // the same, of its replayed records
	places           []destination // that have ever had a record of it, the first one first
	firstCopy        int           // its place among the arrivals in all topics
	arrival          int           // the same, or that of the copy that has rescued it
	settled          bool          // delivered, and covered by a checkpoint, so that no crash repeats it
	forgotten        bool          // that checkpoint was deleted
	otherForm        bool          // its record is another relay's, or older than the format or the payload's type
	retyped          bool          // the payload's type has changed since its delivery
	publishedVersion int           // the latest version in any record, even a replayed one
	parked           bool          // its own connector wrote a dead letter for it, and has not forgotten that

	// The consumer.
	read            bool
	erasedFrom      []destination // where its topic was deleted, until it is published there again
	hadEnd          bool          // its connector had saved an end of that topic
	lossShown       bool          // a purge could see that it is erased
	cutFrom         destination   // a copy of its topic that ends before it
	copiedWithRow   bool          // it was in the table when its record was last copied
	rescued         bool          // it was stranded, and then sent to the consumer
	rescuedByReplay bool
}

// rowState is what a restore takes back.
type rowState struct {
	inTable      bool
	deletedByApp bool
	expired      bool // the application deleted it because of its age
	rewritten    bool // updated or copied, so the server has forgotten its place in its transaction
	updated      bool // by the application
	marked       bool
	version      int // counts the updates of its payload
}

// delivered reports whether Kafka has acknowledged the event, in whatever topic.
func (e *event) delivered() bool { return e.copies > 0 }

// inKafka reports whether a record of the event is where its connector publishes now.
func (e *event) inKafka() bool { return slices.Contains(e.retained, e.owner.destination) }

// inLog reports whether the connector can still read the event from the log.
func (e *event) inLog() bool { return !e.bypassed && !e.lost && !e.passedOver }

// fromTable reports whether the event can only have been published from its row, and so not in commit order.
func (e *event) fromTable() bool { return e.earlier || e.rescued || !e.inLog() }

// owed reports whether the event has yet to be delivered. Nobody can know of an event that is in neither the table nor
// the log, so such an event is not owed.
func (e *event) owed() bool {
	return e.committed && !e.delivered() && e.excluded == "" && (e.inTable || e.inLog())
}

// discarded reports whether the event was rejected, and then skipped or dropped.
func (e *event) discarded() bool {
	return !e.delivered() && (strings.Contains(e.excluded, "skip") || e.excluded == "parked drop")
}

// exclude records an operator's decision that the event need not be delivered.
func (e *event) exclude(decision string) {
	if !e.delivered() && e.excluded == "" {
		e.excluded, e.anyOrder = decision, true
	}
}

func (e *event) String() string {
	text := fmt.Sprintf("event %d (id %s, key %s", e.n, e.id, e.key)
	add := func(applies bool, state string) {
		if applies {
			text += ", " + state
		}
	}
	add(e.age > 0, fmt.Sprintf("%.0f days old", e.age.Hours()/24))
	add(e.oversized, "oversized")
	add(e.version > 0, "payload updated")
	add(e.deletedByApp, "deleted by the application")
	add(e.undone, "undone by a restore")
	add(e.beforeImport, "from before the import")
	add(e.bypassed, "never in the log")
	add(e.traceless, "sql_log_bin=0")
	add(e.competedWith != nil, "began before its predecessor")
	add(e.lost, "log lost")
	add(e.passedOver, "passed over")
	add(e.parked, "parked")
	add(e.stranded(), "the consumer lacks it")
	add(e.erased(), "its topic was deleted")
	add(e.excluded != "", "excluded by "+e.excluded)
	return text + ")"
}

func filter(events []*event, keep func(*event) bool) (kept []*event) {
	for _, e := range events {
		if keep(e) {
			kept = append(kept, e)
		}
	}
	return kept
}

func describe(events []*event) string {
	if len(events) == 1 {
		return events[0].String()
	}
	return fmt.Sprintf("%s and %d more", events[0], len(events)-1)
}

func summarize(events []*event) string {
	var parts []string
	for _, e := range events {
		parts = append(parts, fmt.Sprintf("%d (id %.8s, %s)", e.n, e.id, e.key))
	}
	return strings.Join(parts, ", ")
}

// eachPair calls visit for every two events of one key, the earlier one first. The application locks a key while it
// writes, so the order of the inserts is the order of the commits.
func eachPair(events []*event, visit func(a, b *event)) {
	byKey := make(map[string][]*event)
	for _, b := range events {
		for _, a := range byKey[b.key] {
			visit(a, b)
		}
		byKey[b.key] = append(byKey[b.key], b)
	}
}

// timesDiffer reports whether created_at orders two events. On Postgres it is the time of the transaction.
func (w world) timesDiffer(a, b *event) bool {
	return w.created != noTime && (w.database != postgres || a.transaction != b.transaction)
}

// timesMislead reports whether created_at puts b before a, which was committed first.
func (w world) timesMislead(a, b *event) bool {
	return w.created != noTime && w.database == postgres && b.competedWith == a
}

// orderKnown reports whether the rows alone show the order of the events of each key, without contradiction.
func (c *connector) orderKnown(events []*event) bool {
	w, known := c.world, true
	// SQL cannot tell an updated row from an inserted one, so one update that left no mark puts all headers in doubt.
	headersIntact := !slices.ContainsFunc(c.events, func(e *event) bool { return e.updated || (e.marked && !e.inTable) })
	eachPair(events, func(a, b *event) {
		if w.ids != serialIDs && w.timesMislead(a, b) {
			known = false
		}
		if w.ids == uuidIDs {
			serverKnows := w.database == postgres && a.transaction == b.transaction && headersIntact && !a.rewritten && !b.rewritten
			known = known && (w.timesDiffer(a, b) || serverKnows)
			return
		}
		first, _ := strconv.Atoi(a.id)
		second, _ := strconv.Atoi(b.id)
		known = known && first < second && (w.ids == serialIDs || w.created != noTime)
	})
	return known
}

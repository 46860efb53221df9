package histories

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

type violationKind string

// The kinds of violations. docs/development/histories.md explains them.
const (
	verifyPassesLoss        violationKind = "verify-passes-loss"
	purgedUndelivered       violationKind = "purged-undelivered"
	purgedStranded          violationKind = "purged-stranded"
	markedUndelivered       violationKind = "marked-undelivered"
	purgedAltered           violationKind = "purged-altered"
	markedAltered           violationKind = "marked-altered"
	recoverAbandons         violationKind = "recover-abandons"
	recoverIgnoresDeletions violationKind = "recover-ignores-deletions"
	teardownAbandons        violationKind = "teardown-abandons"
	replaySendsUndelivered  violationKind = "replay-sends-undelivered"
	replayOmits             violationKind = "replay-omits"
	replayReorders          violationKind = "replay-reorders"
	neverDelivered          violationKind = "never-delivered"
	reordered               violationKind = "reordered"
	resent                  violationKind = "resent"
	duplicated              violationKind = "duplicated"
	phantomRecord           violationKind = "phantom-record"
	insertsBlocked          violationKind = "inserts-blocked"
	falseBreak              violationKind = "false-break"
	falseUnlogged           violationKind = "false-unlogged"

	verifyRefuses      violationKind = "verify-refuses"
	recoverRefuses     violationKind = "recover-refuses"
	stopsNeedlessly    violationKind = "stops-needlessly"
	replayRefuses      violationKind = "replay-refuses"
	purgeRefuses       violationKind = "purge-refuses"
	purgeKeepsLeftOut  violationKind = "purge-keeps-left-out"
	markingRefuses     violationKind = "marking-refuses"
	teardownRefuses    violationKind = "teardown-refuses"
	neverVerified      violationKind = "never-verified"
	neverPurged        violationKind = "never-purged"
	breakUnreported    violationKind = "break-unreported"
	lossRenamed        violationKind = "loss-renamed"
	alarmStays         violationKind = "alarm-stays"
	unloggedUnreported violationKind = "unlogged-unreported"
	noVerdict          violationKind = "no-verdict"
	adviceFails        violationKind = "advice-fails"
	stalled            violationKind = "stalled"
	lateSaveApplied    violationKind = "late-save-applied"
	looksNew           violationKind = "looks-new"
	crashed            violationKind = "crashed"

	testError violationKind = "test-error" // an action of the history itself failed
)

// isHard reports whether a kind fails every run, whatever -ignore says.
func (k violationKind) isHard() bool {
	return slices.Contains([]violationKind{purgedUndelivered, purgedStranded, purgedAltered, markedUndelivered, markedAltered, falseBreak, falseUnlogged, testError}, k)
}

// failsRun reports whether a kind fails this run. Otherwise the summary only gives its rate.
func (k violationKind) failsRun() bool { return k.isHard() || *strictFlag }

func (k violationKind) isIgnored() bool { return !k.isHard() && ignoredKinds().MatchString(string(k)) }

type violation struct {
	kind   violationKind
	detail string
	step   int
}

// confirm returns the suspect events that are still suspect once the model knows all that Kafka has acknowledged.
func (h *history) confirm(events []*event, suspect func(*event) bool) []*event {
	h.kafka.apply()
	if !slices.ContainsFunc(events, suspect) {
		return nil
	}
	h.kafka.sync()
	return filter(events, suspect)
}

func (h *history) auditTables() {
	for _, c := range h.connectors {
		c.audit()
	}
}

// audit reads the table, and requires that Kafka has received every row that outboxd has deleted or marked.
func (c *connector) audit() {
	marks := make(map[int]bool)
	for _, table := range c.tables() {
		for _, row := range c.app.writers[0].rows("SELECT n, CASE WHEN published_at IS NULL THEN 'new' ELSE 'marked' END FROM " + table) {
			n, err := strconv.Atoi(row[0])
			c.must(err)
			marks[n] = row[1] == "marked"
		}
	}
	var purged, marked []*event
	for _, e := range filter(c.events, func(e *event) bool { return e.inTable }) {
		isMarked, present := marks[e.n]
		switch {
		case !present:
			e.inTable, c.purged = false, true
			purged = append(purged, e)
		case isMarked && !e.marked && !e.polled && !c.borrowsSettings: // marks are judged by the instance's settings
			e.marked, e.rewritten = true, true
			marked = append(marked, e)
		}
	}
	c.excuseTakenForRead()
	if wrong := c.confirm(purged, func(e *event) bool { return !e.delivered() && !e.purgeable }); len(wrong) > 0 {
		c.violate(purgedUndelivered, "outboxd deleted %s", describe(wrong))
	}
	c.checkConsumerHas(purged)
	if wrong := c.confirm(marked, func(e *event) bool { return !e.delivered() && e.excluded != byBlindTally }); len(wrong) > 0 {
		c.violate(markedUndelivered, "outboxd marked %s", describe(wrong))
	}
	for _, e := range slices.Concat(purged, marked) {
		switch {
		case !e.altered():
		case e.mayHaveOtherForm():
			c.excuse(updateHidden, e)
		case !e.inKafka():
			c.excuse(updateOutlived, e)
		}
	}
	if wrong := c.confirm(purged, func(e *event) bool { return e.evidentlyAltered() && !e.purgeable }); len(wrong) > 0 {
		c.violate(purgedAltered, "outboxd deleted %s", describe(wrong))
	}
	if wrong := c.confirm(marked, (*event).evidentlyAltered); len(wrong) > 0 {
		c.violate(markedAltered, "outboxd marked %s", describe(wrong))
	}
}

// checkNothingLost requires that the operator's repairs have delivered every event.
func (c *connector) checkNothingLost() {
	c.excuseTakenForRead()
	lost := c.confirm(c.events, func(e *event) bool { return e.owed() && !e.recovered }) // checkRecovered reports those
	if len(lost) > 0 {
		c.violate(neverDelivered, "the operator followed all advice, but Kafka lacks %s", describe(lost))
	}
	if lost := c.evidentLosses(c.events); len(lost) > 0 {
		c.violate(neverDelivered, "the operator followed all advice, but the consumer lacks %s", describe(lost))
	}
}

// checkRecords requires that the consumer gets the first copies of each key's events in commit order.
func (h *history) checkRecords() {
	h.kafka.sync()
	for _, c := range h.connectors {
		eachPair(filter(c.events, func(e *event) bool { return e.delivered() && e.consumable() }), func(a, b *event) {
			switch {
			case a.arrival < b.arrival:
				return
			case a.anyOrder || a.rescuedByReplay || b.rescuedByReplay:
				h.excuse(reorderAllowed, a)
				return
			case b.unseen && (a.passedOver || a.bypassed || a.rescued):
				h.excuse(successorsGone, a)
				return
			case a.rescued && b.version > 0 && c.swapped:
				h.excuse(successorUnrecognized, a)
				return
			case a.earlier && b.earlier: // the manual promises only the order of the sort key
				h.excuse(snapshotOrder, a)
				return
			case a.fromTable() && b.fromTable() && c.orderWaived(a, b):
				return
			}
			h.violate(reordered, "%s arrived before %s", b, a)
		})
	}
}

// orderWaived reports whether outboxd may publish b before a, and counts the excuse.
func (c *connector) orderWaived(a, b *event) bool {
	timesShowOrder := c.world.timesDiffer(a, b) && !c.world.timesMislead(a, b)
	switch {
	case timesShowOrder:
		return false
	case c.env["OUTBOXD_SNAPSHOT_ORDER_BY"] != "":
		c.excuse(chosenSortKey, a)
	case c.world.timesMislead(a, b) && slices.ContainsFunc(c.events, func(e *event) bool { return e.rewritten }):
		c.excuse(nothingContradictsTimes, a)
	case c.world.idsMayMislead():
		c.excuse(nothingContradictsIDs, a)
	default:
		return false
	}
	return true
}

// counterLine matches a line such as "events   12".
var counterLine = regexp.MustCompile(`^\s*\S+(\s+\d+)?\s*$`)

// checkVerdict requires that a command that judges begins with a sentence.
func (c *connector) checkVerdict(args []string, r result) {
	first, _, _ := strings.Cut(r.stdout, "\n")
	judges := args[0] == "verify" || args[0] == "recover" || args[0] == "purge"
	if judges && first != "" && counterLine.MatchString(first) {
		c.violate(noVerdict, "the first line of %s is %q", args[0], first)
	}
}

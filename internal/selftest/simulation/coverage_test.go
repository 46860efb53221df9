package simulation

import (
	"fmt"
	"slices"
	"strings"
)

// occurrence is a fault or a feature whose frequency a run reports. A run fails if one never occurred.
type occurrence string

const (
	crash               occurrence = "crash"
	freeze              occurrence = "freeze"
	takeover            occurrence = "takeover"
	takeoverWhileFrozen occurrence = "takeover from a frozen process"
	gaveWay             occurrence = "holder gave way"
	gaveWayAtOnce       occurrence = "holder gave way before it had published"
	leaseLent           occurrence = "holder lent the lease"
	guarded             occurrence = "send withheld without the lease"
	fenced              occurrence = "request of a fenced producer"
	transactionAborted  occurrence = "transaction aborted"
	ackLost             occurrence = "ack lost"
	ackLate             occurrence = "ack late"
	ackOutOfOrder       occurrence = "ack out of order"
	lateRequest         occurrence = "request arrived after a successor started"
	staleSave           occurrence = "save fenced after a takeover"
	producerStateLost   occurrence = "producer state lost"
	duplicate           occurrence = "duplicate"
	lateRejection       occurrence = "rejection inside a batch"
	isolatedRejection   occurrence = "rejection of a single event"
	suspectTopic        occurrence = "healthy event of a suspect topic sent alone"
	topicRejected       occurrence = "rejection of a missing topic"
	parked              occurrence = "event parked"
	released            occurrence = "release"
	dropped             occurrence = "drop"
	skipped             occurrence = "skip"
	paused              occurrence = "pause"
	resumed             occurrence = "resume"
	cleanStop           occurrence = "clean stop"
	incompleteDrain     occurrence = "incomplete drain"
	snapshotRead        occurrence = "snapshot"
	snapshotResumed     occurrence = "snapshot resumed"
	slotAdopted         occurrence = "slot adopted after an interrupted first start"
	slotReplaced        occurrence = "slot replaced by recover"
	recoveredFromTable  occurrence = "row recovered from the table"
	recoveredFromLog    occurrence = "row recovered from the log"
)

func crashAt(when string, op operation) occurrence {
	return occurrence("crash " + when + " " + op.name)
}

func unknownOutcome(op operation, outcome string) occurrence {
	return occurrence(op.name + " failed, " + outcome)
}

// required returns what must occur in a delivery mode.
func required(exactlyOnce bool) []occurrence {
	all := append([]occurrence{
		crash, "crash of recover", "crash of purge", freeze, takeover, takeoverWhileFrozen, gaveWay, gaveWayAtOnce, leaseLent, recoverRequested, guarded, ackLost, ackLate, ackOutOfOrder, producerStateLost,
		lateRejection, isolatedRejection, suspectTopic, topicRejected, parked, released, dropped, skipped, paused, resumed, cleanStop, incompleteDrain,
		snapshotRead, snapshotResumed, slotAdopted, slotReplaced, recoveredFromTable, recoveredFromLog, "row purged by run", "row purged by purge",
		fenced, transactionAborted, duplicate, lateRequest, staleSave,
	}, incidents...)
	for _, op := range operations {
		if exactlyOnce || op != opPrepare && op != opCommit {
			all = append(all, crashAt("before", op), crashAt("after", op))
		}
	}
	durable, impossible := opSave, []occurrence{fenced, transactionAborted, splitBrain}
	if exactlyOnce {
		durable, impossible = opCommit, []occurrence{duplicate, lateRequest, staleSave}
	}
	all = append(all, unknownOutcome(durable, "not applied"), unknownOutcome(durable, "applied"), unknownOutcome(durable, "applied late"))
	return slices.DeleteFunc(all, func(o occurrence) bool { return slices.Contains(impossible, o) })
}

type counts map[occurrence]int

// coverage holds the totals of a run, by whether delivery is exactly-once.
type coverage map[bool]counts

func (c coverage) add(w *world) {
	for what, n := range w.counts {
		c[w.ExactlyOnce][what] += n
	}
}

func (c coverage) missing() (missing []string) {
	for _, exactlyOnce := range []bool{false, true} {
		for _, what := range required(exactlyOnce) {
			if c[exactlyOnce][what] == 0 {
				missing = append(missing, fmt.Sprintf("%s (exactly-once: %t)", what, exactlyOnce))
			}
		}
	}
	return missing
}

func (c coverage) String() string {
	all := slices.Concat(required(false), required(true))
	slices.Sort(all)
	var b strings.Builder
	fmt.Fprintf(&b, "%-48s %13s %13s\n", "", "at-least-once", "exactly-once")
	for _, what := range slices.Compact(all) {
		fmt.Fprintf(&b, "%-48s %13d %13d\n", what, c[false][what], c[true][what])
	}
	return b.String()
}

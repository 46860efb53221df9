package history

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Property is a guarantee that Check asserts.
type Property string

// The properties.
const (
	NoLoss         Property = "loss"
	NoPhantom      Property = "phantom"
	Order          Property = "order"
	DuplicateBound Property = "duplicates"
	SafePurge      Property = "purge"
	OnePublisher   Property = "publisher"
	Progress       Property = "progress"
)

// Violation is a broken guarantee.
type Violation struct {
	Property Property
	Detail   string
}

func (v Violation) String() string { return string(v.Property) + ": " + v.Detail }

// row is a committed row with everything that was written for it. A row that cannot be published is parked: it is
// written to the dead-letter topic as a letter. A later release publishes each of its letters as a record.
type row struct {
	*Event
	excused bool     // it may stay unpublished
	records int      // its copies in the event's topic
	writes  []*Event // its records and dead letters

	repeats                int  // how often the operator had it published again
	reparkedBeforeRecovery bool // it had several letters when a recovery happened
}

// letters returns how often the row was written to the dead-letter topic.
func (r *row) letters() int { return len(r.writes) - r.records }

type checker struct {
	*History
	rows       []*row // in commit order
	byID       map[string]*row
	violations []Violation
}

// Check returns the violations in a finished history.
func Check(h *History) []Violation {
	c := &checker{History: h, byID: map[string]*row{}}
	c.replay()
	c.checkLoss()
	c.checkOrder()
	c.checkDuplicates()
	c.checkPublisher()
	c.checkProgress()
	c.checkLockout()
	return c.violations
}

func (c *checker) fail(p Property, format string, args ...any) {
	c.violations = append(c.violations, Violation{p, fmt.Sprintf(format, args...)})
}

// replay collects the rows, and checks what must hold at the moment of an event.
func (c *checker) replay() {
	for i := range c.Events {
		e := &c.Events[i]
		r := c.byID[e.ID]
		switch e.Kind {
		case Commit:
			c.byID[e.ID] = &row{Event: e}
			c.rows = append(c.rows, c.byID[e.ID])
		case Excuse:
			if r != nil {
				r.excused = true
			}
		case Repeat:
			if r != nil {
				r.repeats++
			}
		case Purge:
			if r == nil || r.records == 0 {
				c.fail(SafePurge, "#%s was purged at %v, before it was delivered", e.ID, e.At)
			}
		case Recovery:
			// A recovery can cut short the resending that follows a crash; see checkOrder. If the resent events were
			// parked, that shows only at their release, after the recovery. So their rows are marked now.
			for _, earlier := range c.rows {
				if earlier.letters() > 1 {
					earlier.reparkedBeforeRecovery = true
				}
			}
		case Record, Letter:
			c.addWrite(r, e)
		}
	}
}

// addWrite adds a record or a dead letter to its row, which is nil if none was committed.
func (c *checker) addWrite(r *row, e *Event) {
	switch {
	case r == nil:
		c.fail(NoPhantom, "#%s was published at %v, but no such row was committed", e.ID, e.At)
	case e.Kind == Letter:
		r.writes = append(r.writes, e)
	case !sameContent(e, r.Event):
		c.fail(NoPhantom, "#%s was published as %s/%s %q, but committed as %s/%s %q",
			e.ID, e.Topic, e.Key, e.Value, r.Topic, r.Key, r.Value)
	default:
		r.records++
		r.writes = append(r.writes, e)
	}
}

func sameContent(a, b *Event) bool { return a.Topic == b.Topic && a.Key == b.Key && a.Value == b.Value }

func (c *checker) checkLoss() {
	for _, r := range c.rows {
		if r.records == 0 && !r.excused {
			c.fail(NoLoss, "#%s of %s/%s never reached Kafka", r.ID, r.Topic, r.Key)
		}
	}
}

// sequence is the published rows of one topic and key. They are numbered from 1, in commit order.
type sequence struct {
	rows      []*row
	newest    int  // the highest number among the records so far
	last      int  // the number of the latest record
	irregular bool // its duplicates may be out of order; see checkOrder
}

// sequenceSet holds the sequences of all topics and keys.
type sequenceSet struct {
	all    []*sequence
	byKey  map[[2]string]*sequence // by topic and key
	number map[string]int          // each row's number in its sequence, by ID
}

// checkOrder asserts three rules for the records of each key. Say that a key has the events 1, 2 and 3, and that a
// crash causes some to be resent. The records 1 2 1 2 3 obey all three rules:
//
//  1. The first copies are in commit order. 1 3 2 breaks this.
//  2. Event n is followed by n+1 or an earlier event. 1 2 3 1 3 breaks this.
//  3. The last record is the last event. 1 2 3 1 breaks this.
//
// Rules 2 and 3 have documented exceptions: a late request (see Event.Late), and a recovery, which can cut short the
// resending that follows a crash.
func (c *checker) checkOrder() {
	sequences := c.numberRows()
	c.followRecords(sequences)
	c.checkLastRecords(sequences)
}

// numberRows groups the published rows into sequences. It omits excused rows, and those without a key.
func (c *checker) numberRows() sequenceSet {
	var all []*sequence
	sequences := map[[2]string]*sequence{}
	number := map[string]int{}
	for _, r := range c.rows {
		mustBeOrdered := !r.excused && r.Key != ""
		if !mustBeOrdered || r.records == 0 {
			continue
		}
		key := [2]string{r.Topic, r.Key}
		if sequences[key] == nil {
			sequences[key] = &sequence{}
			all = append(all, sequences[key])
		}
		s := sequences[key]
		s.rows = append(s.rows, r)
		if r.reparkedBeforeRecovery || slices.ContainsFunc(r.writes, isLate) {
			s.irregular = true
		}
		number[r.ID] = len(s.rows)
	}
	return sequenceSet{all: all, byKey: sequences, number: number}
}

// followRecords asserts rules 1 and 2 of checkOrder. It takes the records in the order in which consumers saw them, and
// updates each sequence's newest and last.
func (c *checker) followRecords(sequences sequenceSet) {
	for i := range c.Events {
		e := &c.Events[i]
		if e.Kind == Recovery { // it continues after the newest event in Kafka, wherever the resending had got to
			for _, s := range sequences.all {
				s.last = s.newest
			}
		}
		if e.Kind != Record {
			continue
		}
		s := sequences.byKey[[2]string{e.Topic, e.Key}]
		n := sequences.number[e.ID]
		if n == 0 || s == nil { // not part of any sequence
			continue
		}
		switch {
		case n > s.newest+1:
			c.fail(Order, "#%s of %s/%s overtook #%s at %v", e.ID, e.Topic, e.Key, s.rows[s.newest].ID, e.At)
		case n > s.last+1 && !s.irregular:
			c.fail(Order, "the duplicates of %s/%s jump over #%s to #%s at %v",
				e.Topic, e.Key, s.rows[s.last].ID, e.ID, e.At)
		}
		s.newest = max(s.newest, n)
		s.last = n
	}
}

// checkLastRecords asserts rule 3 of checkOrder, after followRecords.
func (c *checker) checkLastRecords(sequences sequenceSet) {
	for _, s := range sequences.all {
		if final := s.rows[len(s.rows)-1]; s.last != len(s.rows) && !s.irregular {
			c.fail(Order, "the last record of %s/%s is #%s, but its last event is #%s",
				final.Topic, final.Key, s.rows[s.last-1].ID, final.ID)
		}
	}
}

func isLate(e *Event) bool { return e.Late }

// checkDuplicates asserts that each duplicate has a documented cause, and that no cause exceeds its bound.
func (c *checker) checkDuplicates() {
	charged := map[*Event]int{} // the number of duplicates that each Interrupt has caused
	for _, r := range c.rows {
		if r.records <= 1+r.repeats {
			continue
		}
		if c.ExactlyOnce {
			c.fail(DuplicateBound, "#%s has %d records with exactly-once delivery", r.ID, r.records)
			continue
		}

		// A write is explained if the one before it was late, or if an interruption lies between the two.
		slices.SortStableFunc(r.writes, func(a, b *Event) int { return cmp.Compare(a.Sent, b.Sent) })
		parked := r.letters() > 0
		explained := 0
		for i, next := range r.writes[1:] {
			previous := r.writes[i]
			cause := c.causeOfRepeat(r, previous, next)
			if cause != nil || previous.Late || c.isSentOnWaking(next) {
				explained++
			}
			// MaxDuplicates does not apply to a release, whose own limit exceeds any simulated history.
			if cause != nil && !parked {
				charged[cause]++
				if charged[cause] == c.MaxDuplicates+1 {
					c.fail(DuplicateBound, "the interruption of %s at %v duplicated more than %d events",
						cause.Process, cause.At, c.MaxDuplicates)
				}
			}
		}

		needed := r.records - 1
		if parked { // causes multiply: two letters that are each released twice make four records
			needed = 1
		}
		if explained < needed {
			c.fail(DuplicateBound, "#%s has %d records, but only %d interruptions could have repeated it",
				r.ID, r.records, explained)
		}
	}
}

// causeOfRepeat returns the Interrupt that explains why r was written again after previous, or nil.
func (c *checker) causeOfRepeat(r *row, previous, next *Event) *Event {
	cause := c.interruption(previous, next, previous.Process)
	if cause == nil && r.MidTx {
		// A transaction is resent from its start. So the cause may also be the interruption of a later process, which
		// had continued this row's transaction.
		return c.interruption(previous, next, anyProcess)
	}
	return cause
}

// isSentOnWaking reports whether a write is that of a process whose lease was ended while it was frozen. It may send
// before it notices that, and so after its successor. checkPublisher limits for how long.
func (c *checker) isSentOnWaking(write *Event) bool {
	return write.Late && slices.ContainsFunc(c.Events, func(e Event) bool {
		return e.Kind == SplitBrain && e.Process == write.Process && e.At <= write.Sent && write.Sent-e.At < leaseValidity
	})
}

// anyProcess makes interruption consider all processes.
const anyProcess = ""

// interruption returns the first Interrupt of a process between two writes, or nil.
func (c *checker) interruption(write, next *Event, process string) *Event {
	for i := range c.Events {
		e := &c.Events[i]
		if e.Kind != Interrupt {
			continue
		}
		ofProcess := process == anyProcess || e.Process == process
		between := write.Sent <= e.At && e.At <= next.Sent
		if ofProcess && between {
			return e
		}
	}
	return nil
}

// leaseValidity is how long a process may trust a renewal; see docs/development/architecture.md.
const leaseValidity = 10 * time.Second

// checkPublisher asserts that no process sends anything after its lease has expired.
func (c *checker) checkPublisher() {
	renewals := map[string][]time.Duration{}
	for i := range c.Events {
		switch e := &c.Events[i]; e.Kind {
		case Renew:
			renewals[e.Process] = append(renewals[e.Process], e.At)
		case Record, Letter:
			coversRequest := func(renewed time.Duration) bool {
				return renewed <= e.Left && e.Left < renewed+leaseValidity
			}
			if !slices.ContainsFunc(renewals[e.Process], coversRequest) {
				c.fail(OnePublisher, "%s sent #%s at %v without a lease", e.Process, e.ID, e.Left)
			}
		}
	}
}

// checkProgress asserts that the connector stops only for a reason, and catches up once the faults have ended.
func (c *checker) checkProgress() {
	var mayStop, faultsEnded, caughtUp bool
	for i := range c.Events {
		e := &c.Events[i]
		switch {
		case e.Kind == LogLoss, e.Kind == SplitBrain, e.Kind == Recovery: // an unfinished recovery holds the instances
			mayStop = true
		case e.Kind == LostStop && !mayStop:
			c.fail(Progress, "%s found its position unusable at %v, although no log was lost", e.Process, e.At)
			return
		case e.Kind == Unexpected:
			c.fail(Progress, "%s failed at %v: %v", e.Process, e.At, e.Detail)
			return
		case e.Kind == FaultsEnded:
			faultsEnded = true
		case e.Kind == CaughtUp:
			caughtUp = faultsEnded
		}
	}
	if !caughtUp {
		c.fail(Progress, "the connector did not catch up after the faults had ended")
	}
}

// maxLockout is the "about a minute" in which a standby replaces an instance that cannot reach Kafka.
const maxLockout = time.Minute

// checkLockout asserts that events are published if some instance could publish them for long enough.
func (c *checker) checkLockout() {
	type period struct{ from, until time.Duration }
	able := map[string]period{} // by process, since anything was last written
	for i := range c.Events {
		switch e := &c.Events[i]; e.Kind {
		case Record, Letter:
			clear(able)
		case CouldPublish:
			p, known := able[e.Process]
			if !known || e.At-p.until > time.Second {
				p.from = e.At
			}
			p.until = e.At
			able[e.Process] = p
			if p.until-p.from > maxLockout {
				c.fail(Progress, "%s could have published since %v, but nothing was published until %v", e.Process, p.from, e.At)
				return
			}
		}
	}
}

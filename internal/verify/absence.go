package verify

import (
	"slices"
	"time"
)

// absentee is an event without a record.
type absentee struct {
	topic int64
	id    []byte
	wanted
}

// mayBeIn reports whether the event may belong in that one of n partitions.
func (a *absentee) mayBeIn(partition int32, n int) bool {
	return a.spread < 0 || int64(partition) == a.spread%int64(n)
}

// absences reports the unmatched events and records of file n.
func (c *Comparison) absences(absent *spill, n int) error {
	byKey, err := readSuccessors(absent, n)
	if err != nil {
		return err
	}
	return absent.each(n, func(b []byte) error { return c.absence(b, byKey) })
}

// absence says why an event has no record.
func (c *Comparison) absence(b []byte, byKey map[topicKey]successors) error {
	r := entry{b}
	kind := r.readInt()
	if kind == isSuccessor {
		return nil
	}
	a := absentee{topic: r.readInt(), id: r.readBytes()}
	topic := c.names[a.topic]
	e := Example{Kind: Missing, Topic: topic, ID: printable(a.id), Partition: -1, Offset: -1}
	if kind == isRecord {
		partition, offset, at := r.readInt(), r.readInt(), r.readInt()
		e.Kind, e.Partition, e.Offset = Extra, int32(partition), offset
		if c.opts.Against {
			e.Kind = c.beside(Extra, ofRecords, a.topic, partition, offset, at)
		}
		return c.tell(e)
	}
	a.wanted = readWanted(&r)
	switch {
	case c.opts.Against:
		p, _ := parsePlace(a.place)
		e.Kind = c.beside(Missing, ofEvents, a.topic, a.spread, int64(p.n[1]), a.at)
	default:
		e.Kind, e.Detail = c.explain(&a, byKey[topicKey{a.topic, string(a.key)}])
	}
	return c.tell(e)
}

// explain says why an event has no record. What would be no loss and can't be known leaves it undecided.
func (c *Comparison) explain(a *absentee, s successors) (Kind, string) {
	gone, how := c.gone(a)
	compacted, doubt := c.compacted(a, s)
	pending := c.pending(a)
	if c.progress.afterCheckpoint(a) && (pending != no || c.progress.Lost) { // it was not delivered, so Kafka cannot have removed it
		gone, compacted, how = no, no, ""
	}
	switch {
	case compacted == yes:
		return Compacted, ""
	case gone == yes:
		return Expired, ""
	case pending == yes:
		return Pending, ""
	case compacted == unknown:
		return Undecided, doubt
	case pending == unknown:
		return Undecided, c.progress.doubt(a)
	case gone == unknown:
		return Undecided, how
	case slices.Contains(c.report.NoTopic, c.names[a.topic]):
		return Missing, "the topic does not exist"
	}
	return Missing, how
}

// answer is yes, no, or that it can't be known.
type answer int

const (
	no answer = iota
	unknown
	yes
)

func is(b bool) answer {
	if b {
		return yes
	}
	return no
}

// gone tells whether the event's record was deleted with the oldest ones of its partition, and what
// there is to say about it.
func (c *Comparison) gone(a *absentee) (found answer, how string) {
	all := c.extents[c.names[a.topic]]
	for i := range all {
		e := &all[i]
		if e.Start == 0 || !a.mayBeIn(e.Partition, len(all)) {
			continue
		}
		switch now, why := a.before(e, all); {
		case now == yes:
			return yes, ""
		case now >= found && why != "":
			found, how = now, why
		}
	}
	return found, how
}

// before tells whether the event belongs before what is left of a partition that lost its oldest records.
func (a *absentee) before(e *extent, all []extent) (found answer, how string) {
	left := e.rest
	if !e.any { // the other partitions tell how far back the topic goes
		for i := range all {
			left.add(all[i].rest)
		}
	}
	older, stamp := unknown, time.UnixMicro(a.stamp)
	if n, isNumber := number(a.id); a.stamp != 0 && left.any {
		older = is(stamp.Before(left.oldest.Add(time.Millisecond))) // a record's is cut to that, and all of a transaction have one
	} else if a.stamp == 0 && isNumber && left.num {
		older = is(n < left.smallest)
	}
	switch {
	case older == no && e.any:
		return no, ""
	case a.stamp != 0 && !e.Kept.IsZero() && !stamp.Before(e.Kept):
		return no, "its partition begins later, but the topic keeps records for longer than that: unless somebody deleted them by hand, it never was there"
	case older == yes, a.stamp != 0 && !e.Kept.IsZero():
		return yes, ""
	case a.stamp == 0:
		return unknown, "deleted from the topic for its age, or lost: its partition begins later, and nothing tells when this row was made"
	}
	return unknown, "deleted from the topic for its age, or lost: nothing is left in its partition, and for how long the topic keeps records is not known"
}

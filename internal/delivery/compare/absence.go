package compare

import (
	"slices"
	"time"
)

// An absentEvent is an event that has no record.
type absentEvent struct {
	topic int64
	id    []byte
	expected
}

// mayBeIn reports whether the event could belong to the given one of n partitions.
func (a *absentEvent) mayBeIn(partition int32, n int) bool {
	return a.partitionHash < 0 || int64(partition) == a.partitionHash%int64(n)
}

// reportUnmatched reports the unmatched events and records of one shard.
func (c *Comparison) reportUnmatched(each entries) error {
	byKey, err := readSuccessors(each)
	if err != nil {
		return err
	}
	return each(func(b []byte) error { return c.reportUnmatchedEntry(b, byKey) })
}

// reportUnmatchedEntry classifies and reports one unmatched event or record.
func (c *Comparison) reportUnmatchedEntry(b []byte, byKey map[topicKey]successors) error {
	r := entry{b}
	kind := r.readInt()
	if kind == isSuccessor {
		return nil
	}
	a := absentEvent{topic: r.readInt(), id: r.readBytes()}
	topic := c.names[a.topic]
	e := Finding{Kind: Missing, Topic: topic, ID: printable(a.id), Partition: -1, Offset: -1}
	if kind == isRecord {
		partition, offset, at := r.readInt(), r.readInt(), r.readInt()
		e.Kind, e.Partition, e.Offset = Extra, int32(partition), offset
		if c.opts.OtherRelay {
			e.Kind = c.classifyBySpan(Extra, recordSide, a.topic, partition, offset, at)
		}
		return c.addFinding(e)
	}
	a.expected = readExpected(&r)
	switch {
	case c.opts.OtherRelay:
		p, _ := parsePosition(a.position)
		e.Kind = c.classifyBySpan(Missing, eventSide, a.topic, a.partitionHash, int64(p.n[1]), a.at)
	default:
		e.Kind, e.Detail = c.explain(&a, byKey[topicKey{a.topic, string(a.key)}])
		if (e.Kind == Missing || e.Kind == Undecided) && c.excluded != nil && c.excluded(c.originOf(&a.origin)) {
			e.Kind, e.Detail = Skipped, ""
		}
	}
	return c.addFinding(e)
}

// explain determines why an event has no record. It is Undecided if a harmless cause can be neither confirmed nor excluded.
func (c *Comparison) explain(a *absentEvent, s successors) (Kind, string) {
	expired, detail := c.expired(a)
	compacted, doubt := c.compacted(a, s)
	pending := c.pending(a)
	if c.progress.afterCheckpoint(a) && (pending != no || c.progress.Lost) { // it was not delivered, so Kafka cannot have removed it
		expired, compacted, detail = no, no, ""
	}
	switch {
	case compacted == yes:
		return Compacted, ""
	case expired == yes:
		return Expired, ""
	case pending == yes:
		return Pending, ""
	case compacted == unknown:
		return Undecided, doubt
	case pending == unknown:
		return Undecided, c.progress.pendingOrLost(a)
	case expired == unknown:
		return Undecided, detail
	case slices.Contains(c.report.MissingTopics, c.names[a.topic]):
		return Missing, "the topic does not exist"
	}
	return Missing, detail
}

// A tristate is a three-valued boolean.
type tristate int

const (
	no tristate = iota
	unknown
	yes
)

func tristateOf(b bool) tristate {
	if b {
		return yes
	}
	return no
}

// expired reports whether retention deleted the event's record, with a detail for the report.
func (c *Comparison) expired(a *absentEvent) (found tristate, detail string) {
	all := c.extents[c.names[a.topic]]
	for i := range all {
		e := &all[i]
		if e.Start == 0 || !a.mayBeIn(e.Partition, len(all)) {
			continue
		}
		switch now, why := a.precedesLogStart(e, all); {
		case now == yes:
			return yes, ""
		case now >= found && why != "":
			found, detail = now, why
		}
	}
	return found, detail
}

// precedesLogStart reports whether the event precedes the oldest remaining record of partition e.
func (a *absentEvent) precedesLogStart(e *extent, all []extent) (found tristate, detail string) {
	left := e.retained
	if !e.any { // use the other partitions to estimate how far back the topic goes
		for i := range all {
			left.add(all[i].retained)
		}
	}
	older, stamp := unknown, time.UnixMicro(a.stamp)
	if n, isNumber := numericID(a.id); a.stamp != 0 && left.any {
		older = tristateOf(stamp.Before(left.oldest.Add(time.Millisecond))) // record timestamps are in milliseconds and shared by a transaction's rows
	} else if a.stamp == 0 && isNumber && left.num {
		older = tristateOf(n < left.smallest)
	}
	switch {
	case older == no && e.any:
		return no, ""
	case a.stamp != 0 && !e.RetainedSince.IsZero() && !stamp.Before(e.RetainedSince):
		return no, "its partition starts later, but the event is within the retention period: it was never published, unless records were deleted manually"
	case older == yes, a.stamp != 0 && !e.RetainedSince.IsZero():
		return yes, ""
	case a.stamp == 0:
		return unknown, "expired or lost: its partition starts later, and the row's age is unknown"
	}
	return unknown, "expired or lost: its partition is empty, and the topic's retention is unknown"
}

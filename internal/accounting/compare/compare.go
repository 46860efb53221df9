package compare

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/internal/evidence"
)

// Compare reports every discrepancy between the events and the records. It matches each group, explains the events and
// records that are left over, and then checks the order of each aggregate. Nothing may be added afterwards.
//
// statuses is not used with Options.OtherRelay.
func (c *Comparison) Compare(statuses Statuses) (Report, error) {
	c.statuses = statuses
	unmatched := spill.NewSet(c.dir, "absent")
	defer unmatched.Close()

	if err := c.join(stepJoin, func(g *group) error { return c.compareGroup(g, unmatched) }); err != nil {
		return c.report, err
	}
	if err := unmatched.EachShard(c.progress(stepAbsent), c.reportUnmatched); err != nil {
		return c.report, err
	}
	err := c.orders.EachFile(c.progress(stepOrder), c.checkOrder)
	return c.report, err
}

// The steps of Options.Progress.
const (
	stepResends = "rows and records checked for resends"
	stepJoin    = "rows and records compared"
	stepAbsent  = "entries checked for absent events"
	stepOrder   = "records checked for order"
)

// compareGroup pairs a group's events with its records. What remains of either is written to unmatched, temporary
// files that a later pass examines key by key.
//
// An id does not identify an event: another connector may use it in the same topic, and a table may use it again after
// TRUNCATE. A record therefore belongs to an event only if their keys and values are equal too. If the row with id 7
// has the payload A, these are the results for the records with that id:
//
//	A      the event is matched
//	A, A   the event is matched, and the second record is a duplicate
//	A, B   the event is matched, and B is extra
//	B      the event is absent, and B is its same-id record
func (c *Comparison) compareGroup(g *group, unmatched *spill.Set) error {
	slices.SortFunc(g.records, func(a, b observed) int {
		return cmp.Or(cmp.Compare(a.partition, b.partition), cmp.Compare(a.offset, b.offset))
	})

	// In a compacted topic, any record may explain why an earlier event of its key is absent, so the later pass needs
	// them all. Replays are the records that `outboxd replay` wrote.
	for _, records := range [][]observed{g.records, g.replays} {
		for i := range records {
			if err := c.addSuccessor(unmatched, g, &records[i]); err != nil {
				return err
			}
		}
	}

	firsts := make([]*observed, len(g.events)) // each event's first record, or nil
	extra, err := c.assignRecords(g, firsts)
	if err != nil {
		return err
	}

	// Each event is now either matched or absent.
	for i := range g.events {
		event := &g.events[i]
		// A replay suffices, because the original may have expired or been compacted.
		inKafka := firsts[i] != nil || slices.ContainsFunc(g.replays, event.equals)
		if inKafka && !event.isRejected() {
			c.noteMatched(g, event, firsts[i])
			continue
		}

		// An absent event takes one of the extra records as its same-id record.
		var sameIDRecord *observed
		if len(extra) > 0 {
			j := sameIDRecordIndex(extra, event)
			sameIDRecord = new(extra[j])
			extra = slices.Delete(extra, j, j+1)
		}
		if err := c.addAbsent(unmatched, g, event, sameIDRecord, 0); err != nil {
			return err
		}
	}
	return c.addExtra(unmatched, g, extra)
}

// assignRecords gives each record to an event, checks it against that event, and fills firsts with each event's first
// record. It returns the records that belong to no event.
func (c *Comparison) assignRecords(g *group, firsts []*observed) (extra []observed, _ error) {
	for i := range g.records {
		record := &g.records[i]
		chosen := c.chooseEvent(g, record, firsts)
		if chosen < 0 {
			extra = append(extra, *record)
			continue
		}
		if err := c.checkRecord(g, &g.events[chosen], record, firsts[chosen]); err != nil {
			return nil, err
		}
		if firsts[chosen] == nil {
			firsts[chosen] = record
		}
	}
	return extra, nil
}

// sameIDRecordIndex chooses among the records with an absent event's id: one with its key, or else the first.
func sameIDRecordIndex(records []observed, event *expected) int {
	return max(0, slices.IndexFunc(records, event.sameKey))
}

// chooseEvent returns the index of the event that a record belongs to, or -1. Of equal events, the first that has no
// record yet gets it. firsts holds each event's first record so far.
func (c *Comparison) chooseEvent(g *group, record *observed, firsts []*observed) int {
	chosen := -1
	for i := range g.events {
		if !c.mayBelongTo(&g.events[i], record) {
			continue
		}
		if firsts[i] == nil {
			return i
		}
		if chosen < 0 {
			chosen = i
		}
	}
	return chosen
}

// mayBelongTo reports whether a record with the event's id can be the event's own.
func (c *Comparison) mayBelongTo(event *expected, record *observed) bool {
	if event.isRejected() {
		return false
	}
	// With OtherRelay, the events are the records that another publisher made from the same rows. An equal id is then
	// never a coincidence, so the record belongs to the event even if its contents differ.
	if !c.opts.OtherRelay && !event.equals(*record) && !event.mayEqual(*record) {
		return false
	}
	// Tenants number their events independently, so two of them can have equal events. If the connector certainly never
	// read this event's row, the record is another tenant's.
	if c.isTenant(event.table) {
		return !c.statuses.WasPassedOver(c.originOf(&event.origin))
	}
	return true
}

// checkRecord reports a record that differs from its event or repeats it, and saves it for the order check. first is
// the event's first record, or nil if this is it.
func (c *Comparison) checkRecord(g *group, event *expected, record, first *observed) error {
	report := func(kind Kind, detail string) error {
		return c.addFinding(Finding{
			Kind:      kind,
			Topic:     c.names[g.topic],
			ID:        printable(g.id),
			Partition: int32(record.partition),
			Offset:    record.offset,
			Detail:    detail,
		})
	}

	if !slices.ContainsFunc(g.events, func(e expected) bool { return e.equals(*record) }) {
		var err error
		if event.mayEqual(*record) {
			err = report(Undecided, valueNotComparable+record.whySchemaUnusable)
		} else {
			err = report(Altered, difference(event.sameKey(*record)))
		}
		if err != nil {
			return err
		}
	}
	if first != nil {
		if err := report(Duplicate, fmt.Sprintf("first at %d/%d", first.partition, first.offset)); err != nil {
			return err
		}
	}
	return c.spillForOrderCheck(g, event, record, first == nil)
}

// difference returns the detail of an Altered finding.
func difference(sameKey bool) string {
	if sameKey {
		return "the value differs"
	}
	return "the key differs"
}

// noteMatched counts an event that Kafka has. first is its first record, or nil if it has only a replay.
func (c *Comparison) noteMatched(g *group, event *expected, first *observed) {
	c.report.Matched++
	if !c.opts.OtherRelay {
		c.statuses.Found(c.originOf(&event.origin))
	} else if first != nil {
		c.noteCommon(g.topic, event, first)
		if event.equals(*first) && event.ignored != first.ignored {
			c.report.Rewritten++
		}
	}
	if c.opts.OnOutcome != nil {
		c.opts.OnOutcome(c.matchedOutcome(g, event, first))
	}
}

// matchedOutcome returns the outcome of the event that noteMatched counts.
func (c *Comparison) matchedOutcome(g *group, event *expected, first *observed) Outcome {
	o := Outcome{Row: c.originOf(&event.origin), Replayed: first == nil}
	if o.Replayed {
		first = &g.replays[slices.IndexFunc(g.replays, event.equals)]
	}
	o.Finding = Finding{Topic: c.names[g.topic], ID: printable(g.id), Partition: int32(first.partition), Offset: first.offset}
	if event.equals(*first) {
		o.Verdict.Status = evidence.Delivered
	} else {
		o.Kind, o.Detail = Undecided, valueNotComparable+first.whySchemaUnusable
	}
	addRepeats := func(records []observed, replay bool) {
		for i := range records {
			if r := &records[i]; r != first && event.equals(*r) {
				o.Repeats = append(o.Repeats, Location{Topic: o.Topic, Partition: int32(r.partition), Offset: r.offset, Replay: replay})
			}
		}
	}
	addRepeats(g.records, false)
	addRepeats(g.replays, true)
	return o
}

const valueNotComparable = "the value cannot be compared: "

package compare

import (
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/creation"
)

// Statuses supplies what the connector knows about the rows. An absent event need not be lost, so its finding combines
// two sources:
//
//   - What Kafka shows, as an evidence.Record. For example, retention may have deleted the record.
//   - What the connector knows, as an evidence.Verdict. For example, it has not reached the row yet.
type Statuses interface {
	// Found is called for each row that has a record, before the first call of Absent.
	Found(evidence.Row)
	// WasPassedOver reports whether a row cannot have a record of its own, because the connector never read it.
	WasPassedOver(evidence.Row) bool
	// Absent returns the status of a row that has no record.
	Absent(evidence.Row, evidence.Record) evidence.Verdict
}

type absentEvent struct {
	topic int64
	id    []byte
	expected
	sameIDRecord sameIDRecord
	logRank      int64 // see candidate
	inBoth       bool  // its table and the log both have its id
}

// A sameIDRecord describes an absent event's same-id record, if that exists.
type sameIDRecord struct {
	exists, sameKey   bool
	partition, offset int64
	at                int64 // its timestamp
}

// rowOf returns the row of an absent event.
func (c *Comparison) rowOf(event *absentEvent) evidence.Row {
	row := c.originOf(&event.origin)
	row.HasSameIDRecord = event.sameIDRecord.exists
	return row
}

// addAbsent writes an event without a record to one of files. The event's key selects the file, so that the entries of
// one key are read together when compaction is considered. sameID is the event's same-id record, or nil.
func (c *Comparison) addAbsent(files *spill.Set, g *group, event *expected, sameID *observed, logRank int64) error {
	var n sameIDRecord
	if sameID != nil {
		n = sameIDRecord{
			exists:    true,
			sameKey:   event.sameKey(*sameID),
			partition: sameID.partition,
			offset:    sameID.offset,
			at:        sameID.at,
		}
	}

	e := c.newEntry(isEvent, c.names[g.topic], g.id)
	event.write(e, g.id)
	e.bool(n.exists)
	e.bool(n.sameKey)
	e.int(n.partition)
	e.int(n.offset)
	e.int(n.at)
	e.int(logRank)
	e.bool(slices.ContainsFunc(g.events, func(other expected) bool { return other.table == event.table && other.inLog != event.inLog }))

	if len(event.key) == 0 { // any file will do, and the id spreads such events evenly
		return files.Add(g.id, e.b)
	}
	return files.Add(event.key, e.b)
}

// readAbsent decodes an entry of addAbsent, after its type.
func readAbsent(e *entry) absentEvent {
	topic, id := e.readInt(), e.readBytes()
	return absentEvent{
		topic:    topic,
		id:       id,
		expected: readExpected(e, id),
		sameIDRecord: sameIDRecord{
			exists:    e.readBool(),
			sameKey:   e.readBool(),
			partition: e.readInt(),
			offset:    e.readInt(),
			at:        e.readInt(),
		},
		logRank: e.readInt(),
		inBoth:  e.readBool(),
	}
}

// addExtra writes the records without an event to unmatched. They cannot be reported yet: with Options.OtherRelay, a
// record is extra only within the range that both relays have published, which is known only after the last group.
func (c *Comparison) addExtra(unmatched *spill.Set, g *group, records []observed) error {
	if !c.opts.ReportExtra {
		return nil
	}
	for _, record := range records {
		if c.followsReading(record.at) {
			continue
		}
		e := c.newEntry(isRecord, c.names[g.topic], g.id)
		e.int(record.partition)
		e.int(record.offset)
		e.int(record.at)
		if err := unmatched.Add(g.id, e.b); err != nil {
			return err
		}
	}
	return nil
}

// followsReading reports whether a record's timestamp says that its row was committed too late to be read.
func (c *Comparison) followsReading(timestamp int64) bool {
	at, began := time.UnixMicro(timestamp), c.opts.EventsReadAt
	if at.Nanosecond() == 0 { // MariaDB's commit times are whole seconds
		began = began.Truncate(time.Second)
	}
	isCommitTime := time.Until(at) < time.Minute // a timestamp column may hold any time
	return !began.IsZero() && !at.Before(began.Truncate(time.Millisecond)) && isCommitTime
}

// reportUnmatched reports the events and records in one of the unmatched files.
func (c *Comparison) reportUnmatched(each spill.Entries) error {
	replaced, err := readReplacedKeys(each)
	if err != nil {
		return err
	}
	return each(func(b []byte) error {
		e := entry{b}
		switch e.readInt() {
		case isRecord:
			return c.reportExtra(&e)
		case isEvent:
			event := readAbsent(&e)
			finding := c.explainAndCount(&event, replaced[topicKey{event.topic, string(event.key)}])
			if c.opts.OnOutcome != nil {
				c.opts.OnOutcome(Outcome{Row: c.originOf(&event.origin), Finding: finding})
			}
			return c.addFinding(finding)
		}
		return nil
	})
}

// reportExtra reports an entry of addExtra, whose type has been read.
func (c *Comparison) reportExtra(e *entry) error {
	topic := e.readInt()
	id := e.readBytes()
	partition := e.readInt()
	offset := e.readInt()
	at := e.readInt()

	kind := Extra
	if c.opts.OtherRelay {
		kind = c.classifyBySpan(Extra, spanKey{recordSide, topic, partition}, offset, at)
	}
	return c.addFinding(Finding{
		Kind:      kind,
		Topic:     c.names[topic],
		ID:        printable(id),
		Partition: int32(partition),
		Offset:    offset,
	})
}

// otherRelayFinding returns the finding for an absent event that is really a record of the other relay.
func (c *Comparison) otherRelayFinding(event *absentEvent) Finding {
	partition, offset := offsetInRelay(&event.expected)
	finding := Finding{Topic: c.names[event.topic], ID: printable(event.id), Partition: -1, Offset: -1}
	finding.Kind = c.classifyBySpan(Missing, partition, offset, event.at)
	return finding
}

// explainAndCount returns the finding for an absent event, and updates the totals in c.report. keyReplaced means that
// the event's key has another record, or had a tombstone.
func (c *Comparison) explainAndCount(event *absentEvent, keyReplaced bool) Finding {
	if c.opts.OtherRelay {
		return c.otherRelayFinding(event)
	}

	record, kindIfDelivered := c.recordOf(event, keyReplaced)
	verdict := c.statuses.Absent(c.rowOf(event), record)

	// A row that cannot be turned into a record is reported as Rejected, unless it may have been lost before the
	// connector could reject it.
	mayBeLost := verdict.Status == evidence.Missing || verdict.Status == evidence.Unknown
	if event.isRejected() && !mayBeLost {
		c.report.RejectedByStatus[verdict.Status]++
		return Finding{
			Kind:      Rejected,
			Verdict:   verdict,
			ID:        printable(event.origin.id),
			Partition: -1,
			Offset:    -1,
			Detail:    "table " + c.names[event.table] + ": " + event.rejection,
		}
	}

	finding := Finding{Topic: c.names[event.topic], ID: printable(event.id), Partition: -1, Offset: -1, Verdict: verdict}
	switch {
	case verdict.Reason == evidence.ReasonAltered:
		c.report.Matched++
		finding.Kind, finding.Detail = Altered, "it was published with earlier settings, and its row was updated"
	case verdict.Earlier, verdict.Elsewhere && verdict.Status == evidence.Delivered:
		c.report.Earlier++
		c.report.Elsewhere++
		finding.Kind, finding.Detail = Expired, "it was published with earlier settings"
	case event.sameIDRecordIsOwn(record, verdict, c.opts.KeysMayChange):
		c.report.Matched++
		finding.Kind = Altered
		finding.Detail = difference(event.sameIDRecord.sameKey)
		finding.Partition = int32(event.sameIDRecord.partition)
		finding.Offset = event.sameIDRecord.offset
	case verdict.Status == evidence.Delivered: // so Kafka has removed the record
		finding.Kind = kindIfDelivered
	default:
		finding.Kind = kindOfStatus[verdict.Status]
		finding.Detail = verdict.Explain()
	}
	if finding.Kind == Missing && slices.Contains(c.report.MissingTopics, finding.Topic) {
		finding.Detail = "the topic does not exist"
		if !slices.Contains(c.report.AbsentTopics, finding.Topic) {
			c.report.AbsentTopics = append(c.report.AbsentTopics, finding.Topic)
		}
	}
	c.report.noteAbsent(finding.Kind, verdict, &event.expected)
	return finding
}

var kindOfStatus = map[evidence.Status]Kind{
	evidence.Pending:  Pending,
	evidence.Parked:   Parked,
	evidence.Excluded: Skipped,
	evidence.Missing:  Missing,
	evidence.Unknown:  Undecided,
}

// sameIDRecordIsOwn reports whether the same-id record is taken for the event's own record, with other contents. That
// requires that the row was, or may have been, published.
func (a *absentEvent) sameIDRecordIsOwn(record evidence.Record, verdict evidence.Verdict, keysMayChange bool) bool {
	if !a.sameIDRecord.exists || verdict.Elsewhere {
		return false
	}
	// A record with another key is accepted only if the event certainly has no other record. If Kafka may have removed
	// or hidden one, the same-id record more likely belongs to another event.
	if !a.sameIDRecord.sameKey && record != evidence.Absent {
		return false
	}
	switch verdict.Status {
	case evidence.Delivered, evidence.Unknown:
		return true
	}
	// The connector has read the row, or the tally may doubt that only because the row's key was overwritten.
	return verdict.Reason == evidence.ReasonVanished || (keysMayChange && verdict.Reason == evidence.ReasonNeverRead)
}

// noteAbsent updates the fields from which verify chooses the command that it suggests.
func (r *Report) noteAbsent(kind Kind, verdict evidence.Verdict, event *expected) {
	if verdict.Assumed {
		r.Assumed++
	}

	// --since goes by the creation time, but that may be in an unknown zone. The commit time stands in for it, unless it
	// is so much later that the row must have been backdated or rewritten.
	atMicros := event.at
	if created := event.createdAt(); created != 0 && atMicros-created > creation.ZoneMargin.Microseconds() {
		atMicros = created
	}
	at := time.UnixMicro(atMicros).UTC() // the epoch if the event has no time
	if kind == Undecided && verdict.Reason == evidence.ReasonUnverified {
		r.Unverified++
		if atMicros != 0 && at.After(r.NewestUnverified) {
			r.NewestUnverified = at
		}
	}
	if kind == Missing || kind == Undecided {
		if r.OldestAbsent.IsZero() || at.Before(r.OldestAbsent) {
			r.OldestAbsent = at
		}
	}
}

// recordOf returns what Kafka shows about an event that has no record.
//
// If the event turns out to have been delivered, Kafka must have removed its record, and kindIfDelivered says how:
// Compacted, or Expired for retention. Compaction is blamed only if it had a reason: keyReplaced, or a tombstone whose
// row is not among the events.
func (c *Comparison) recordOf(event *absentEvent, keyReplaced bool) (_ evidence.Record, kindIfDelivered Kind) {
	if event.isRejected() {
		return evidence.NotSearched, Rejected
	}

	partitions := c.extents[c.names[event.topic]]
	search := c.searchPartitions(event, partitions)
	mayBeDeleted := c.mayLackTombstones && len(event.key) > 0
	switch {
	case event.sameIDRecord.sameKey:
		return evidence.Differs, Expired
	case search.partlyRead:
		return evidence.NotSearched, Expired
	case search.byRetention == evidence.MayBeGone:
		return evidence.MayBeGone, Expired
	case (keyReplaced || mayBeDeleted) && event.mayBeCompacted(partitions, !keyReplaced):
		return evidence.MayBeGone, Compacted
	case search.hidden:
		return evidence.Hidden, Expired
	}
	return search.byRetention, Expired
}

// A partitionSearch lists the reasons why an event's record may not have been seen, although it was published.
type partitionSearch struct {
	hidden      bool            // an open transaction hides the end of a partition
	partlyRead  bool            // the record may be among the older ones, which were not read
	byRetention evidence.Record // Absent, Overdue or MayBeGone; see againstLogStart
}

// searchPartitions examines those of a topic's partitions in which the event could be.
func (c *Comparison) searchPartitions(event *absentEvent, partitions []extent) partitionSearch {
	topicTrimmed := slices.ContainsFunc(partitions, func(e extent) bool { return e.Start > 0 })
	search := partitionSearch{byRetention: evidence.Absent}
	for i := range partitions {
		partition := &partitions[i]
		if !inPartition(event.partitionHash, partition.Partition, len(partitions)) {
			continue
		}
		if partition.Open {
			search.hidden = true
		}
		if partition.Partial || (partition.Scattered && !event.mayPrecedeHead(partition, len(partitions))) {
			search.partlyRead = true
		}
		if topicTrimmed && !partition.Partial {
			// The least certain answer counts: Absent < Overdue < MayBeGone.
			search.byRetention = max(search.byRetention, event.againstLogStart(partition, len(partitions)))
		}
	}
	if topicTrimmed && event.mayHaveMoved(partitions) {
		search.byRetention = event.againstEveryLogStart(partitions)
	}
	return search
}

// topicKey identifies a record key within a topic.
type topicKey struct {
	topic int64  // index into Comparison.names
	key   string // a hash of the record key; see keyHash
}

// addSuccessor notes that Kafka has a record with some key, which may have succeeded an absent event of that key. It
// does nothing if the record has no key, or the topic is known not to be compacted.
func (c *Comparison) addSuccessor(unmatched *spill.Set, g *group, record *observed) error {
	partitions := c.extents[c.names[g.topic]]
	mayBeCompacted := len(partitions) > 0 && partitions[0].Cleanup != NotCompacting
	if len(record.key) == 0 || !mayBeCompacted {
		return nil
	}
	e := c.newEntry(isSuccessor, c.names[g.topic], g.id)
	e.bytes(record.key)
	return unmatched.Add(record.key, e.b)
}

// readReplacedKeys returns the keys of one shard whose absent events compaction can explain. It reads the entries of
// addSuccessor, one for each record, and those of the absent events.
//
// Compaction removes a record when its key has a later one, and eventually removes a tombstone too. So a key is called
// replaced if it still has some record, or if one of its absent events is a tombstone. With events 1 and 2 of one key:
//
//	Kafka has 2                              replaced: compaction can explain why 1 is absent
//	Kafka has neither, and 2 is a tombstone  replaced: it can explain both
//	Kafka has neither, and 2 has a value     not replaced: compaction would have kept 2
func readReplacedKeys(each spill.Entries) (map[topicKey]bool, error) {
	keys := map[topicKey]bool{}
	err := each(func(b []byte) error {
		e := entry{b}
		kind := e.readInt()
		topic := e.readInt()
		id := e.readBytes()

		switch kind {
		case isSuccessor:
			keys[topicKey{topic, string(e.readBytes())}] = true
		case isEvent: // only absent events are in these files
			event := readExpected(&e, id)
			if event.tombstone && len(event.key) > 0 {
				keys[topicKey{topic, string(event.key)}] = true
			}
		}
		return nil
	})
	return keys, err
}

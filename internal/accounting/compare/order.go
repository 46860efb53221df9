package compare

import (
	"bytes"
	"cmp"
	"fmt"
	"time"
)

// orderedRecord is a record that was matched to its event, with the attributes that can order it. Times are in
// microseconds, and 0 if unknown.
type orderedRecord struct {
	offset int64
	first  bool // it is its event's first record, rather than a duplicate
	id     []byte

	position    position // in the database's log
	hasPosition bool
	number      int64 // the id, if it is numeric
	numeric     bool

	at            int64  // the row's commit time if hasCommitTime, and otherwise its creation time
	hasCommitTime bool   // the commit time is known, and is that of the insert
	tx            string // the row's transaction, or "" if it is unknown
	// rank rises with the creation time. It is 0 unless the table's ids are out of order, as when each writer reserves
	// a pool of them.
	rank       int64
	stamp      int64 // the record's timestamp
	columnTime bool  // stamp comes from a column, rather than the commit
}

// spillForOrderCheck writes a matched record to one of the temporary files of c.orders, which has all records of its
// aggregate. first means that it is not a duplicate. readOrderedRecord reads the fields in the same order.
func (c *Comparison) spillForOrderCheck(g *group, event *expected, record *observed, first bool) error {
	if c.opts.IgnoreOrder || len(record.key) == 0 { // records without a key have no order
		return nil
	}
	e := &c.scratch
	e.b = e.b[:0]

	// The first four fields identify the aggregate. The owner keeps equal keys of different tenants' tables apart.
	e.int(g.topic)
	e.int(record.partition)
	e.bytes(record.key)
	e.int(c.ownerOf(event.table))
	aggregateSize := len(e.b)

	e.int(record.offset)
	e.bool(first)
	e.bytes(g.id)
	e.string(cmp.Or(event.position, record.position))
	e.int(event.at)
	e.bool(event.hasCommitTime && mayBeInsertTime(event.at, record.at))
	e.string(event.tx)
	e.int(event.rank)
	e.int(record.at)
	e.bool(event.columnTime)
	return c.orders.Add(e.b[:aggregateSize], e.b)
}

// mayBeInsertTime reports whether a row's commit time can be trusted to be that of its insert.
//
// A row is inserted at 12:00, and so its record has that timestamp. If the row is updated at 12:05, that becomes its
// commit time. So a commit time after the record's timestamp shows an update. But the sink replaces some timestamps by
// a later whole second, and such a timestamp could hide an update.
func mayBeInsertTime(commit, stamp int64) bool {
	updated := commit > stamp+millisecond
	stampReplaced := stamp%second == 0 && stamp > commit+millisecond
	return !updated && !stampReplaced
}

// readOrderedRecord decodes an entry of spillForOrderCheck.
func readOrderedRecord(b []byte) (aggregate []byte, record orderedRecord) {
	aggregate, e := cutAggregate(b)
	record.offset = e.readInt()
	record.first = e.readBool()
	record.id = e.readBytes()
	record.position, record.hasPosition = parsePosition(string(e.readBytes()))
	record.at = e.readInt()
	record.hasCommitTime = e.readBool()
	record.tx = string(e.readBytes())
	record.rank = e.readInt()
	record.stamp = e.readInt()
	record.columnTime = e.readBool()

	record.number, record.numeric = numericID(record.id)
	return aggregate, record
}

// cutAggregate splits an entry of spillForOrderCheck after the fields that identify its aggregate.
func cutAggregate(b []byte) (aggregate []byte, rest entry) {
	rest = entry{b}
	rest.readInt()   // topic
	rest.readInt()   // partition
	rest.readBytes() // key
	rest.readInt()   // owner
	return b[:len(b)-len(rest.b)], rest
}

func byAggregateAndOffset(b []byte) (aggregate []byte, offset int64) {
	aggregate, rest := cutAggregate(b)
	return aggregate, rest.readInt()
}

// checkOrder checks that the records of each aggregate in one file of c.orders are in the order of their events. An
// aggregate may not fit in memory, so it makes two passes: one to choose each aggregate's basis, and one in offset
// order.
func (c *Comparison) checkOrder(file int) error {
	bases, err := c.readBases(file)
	if err != nil {
		return err
	}

	current := &sequence{comparison: c}
	err = c.orders.Sorted(file, byAggregateAndOffset, func(b []byte) error {
		aggregate, record := readOrderedRecord(b)
		if !bytes.Equal(aggregate, current.aggregate) {
			if err := current.end(); err != nil {
				return err
			}
			by := bases[string(aggregate)].best()
			c.report.Order[by]++
			current = &sequence{comparison: c, aggregate: aggregate, by: by}
		}
		return current.next(record)
	})
	if err != nil {
		return err
	}
	return current.end()
}

// readBases returns what each aggregate in a file can be ordered by.
func (c *Comparison) readBases(file int) (map[string]*basis, error) {
	bases := map[string]*basis{}
	err := c.orders.Each(file, func(b []byte) error {
		aggregate, record := readOrderedRecord(b)
		common := bases[string(aggregate)]
		if common == nil {
			common = newBasis(&record)
			bases[string(aggregate)] = common
		}
		common.observe(&record)
		return nil
	})
	return bases, err
}

// A sequence checks one aggregate's records in offset order. First deliveries must be in event order, and the last
// record must be the latest event. So 1 2 3 2 3, which a resend produces, is in order, but 1 3 2 and 1 2 3 2 are not.
type sequence struct {
	comparison *Comparison
	aggregate  []byte         // as cutAggregate returns it
	by         string         // the ordering basis
	latest     *orderedRecord // the latest event so far
	duplicate  *orderedRecord // the previous record, if it repeats an event before latest
}

// next checks the aggregate's next record.
func (s *sequence) next(record orderedRecord) error {
	s.duplicate = nil      // a duplicate is harmless unless it is the last record
	if s.by == byNothing { // the events' order is unknown
		return nil
	}
	switch {
	case s.latest == nil || compareBy(s.by, &record, s.latest) >= 0:
		s.latest = &record
	case s.by == byTime && record.first && clocksWentBack(s.latest, &record):
		s.latest = &record
	case record.first:
		return s.reportOutOfOrder(&record, "it follows an event that was committed later, at offset %d")
	default:
		s.duplicate = &record
	}
	return nil
}

// end is called after the aggregate's last record.
func (s *sequence) end() error {
	if s.duplicate == nil {
		return nil
	}
	return s.reportOutOfOrder(s.duplicate, "it is the last record of its key, but the event at offset %d was committed later")
}

// reportOutOfOrder reports a record that seems older than s.latest. format has a verb for the offset of that one.
func (s *sequence) reportOutOfOrder(record *orderedRecord, format string) error {
	kind := OutOfOrder
	if !definitelyOlder(s.by, record, s.latest) {
		kind = Suspect
	}
	aggregate := entry{s.aggregate}
	topic := s.comparison.names[aggregate.readInt()]
	partition := int32(aggregate.readInt())
	return s.comparison.addFinding(Finding{
		Kind:      kind,
		Topic:     topic,
		ID:        printable(record.id),
		Partition: partition,
		Offset:    record.offset,
		Detail:    fmt.Sprintf(format+", by "+s.by, s.latest.offset),
	})
}

// The bases for ordering an aggregate, from most to least reliable.
const (
	byPosition = "position"
	byCommit   = "commit_time"
	byID       = "id"
	byTime     = "time"
	byNothing  = "none"
)

// commitTimeSkew is the largest gap at which commit times can disagree with log order.
const commitTimeSkew = 100 * millisecond

// maxOverlap bounds how long transactions are assumed to overlap when only creation times are known.
const maxOverlap = time.Minute

// basis tracks which ordering attributes all records of an aggregate have. Only a log position shows the order of their
// commits for certain, and records need not carry one. The check therefore uses the best attribute that all of them
// have, which is called the aggregate's basis.
//
// Any other basis can mislead. Say that Kafka has event 8 before event 7. If one transaction inserted both, that is
// an error. If two concurrent transactions did, 8 may really have been committed first. So the check has two steps:
// compareBy finds the records that look out of order, and definitelyOlder says which of them certainly are.
type basis struct {
	stream        string // of the first record's position
	hasPosition   bool   // all have a position in that stream
	hasCommitTime bool
	ranked        bool // all have a rank, so their ids are out of order
	numeric       bool // all have a numeric id
	timed         bool // all have a commit time or a creation time
}

// newBasis returns a basis with every attribute. observe removes those that a record lacks.
func newBasis(first *orderedRecord) *basis {
	return &basis{
		stream:        first.position.stream,
		hasPosition:   true,
		hasCommitTime: true,
		ranked:        true,
		numeric:       true,
		timed:         true,
	}
}

func (b *basis) observe(record *orderedRecord) {
	b.hasPosition = b.hasPosition && record.hasPosition && record.position.stream == b.stream
	b.hasCommitTime = b.hasCommitTime && record.hasCommitTime
	b.ranked = b.ranked && record.rank != 0
	b.numeric = b.numeric && record.numeric
	b.timed = b.timed && record.at != 0
}

// best returns the most reliable basis that all observed records have.
func (b *basis) best() string {
	switch {
	case b.hasPosition:
		return byPosition
	case b.hasCommitTime:
		return byCommit
	case b.ranked && b.timed: // the ids would mislead
		return byTime
	case b.numeric:
		return byID
	case b.timed:
		return byTime
	}
	return byNothing
}

// compareBy orders the events of two records on a basis. Unless a case below decides, it compares their fields at.
func compareBy(by string, a, b *orderedRecord) int {
	switch by {
	case byPosition:
		return a.position.compare(b.position)
	case byID:
		return cmp.Compare(a.number, b.number)
	case byTime:
		// Rows with equal ranks were created at the same time. They come from one pool of ids, so the id orders them.
		if a.rank != 0 && b.rank != 0 {
			return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.number, b.number))
		}
	case byCommit:
		if a.at == b.at && a.numeric && b.numeric { // one transaction
			return cmp.Compare(a.number, b.number)
		}
	}
	return cmp.Compare(a.at, b.at)
}

// clocksWentBack reports whether b was committed after a, and has an earlier creation time only because summer time has
// ended between them: compared with its commit, that time is an hour behind.
func clocksWentBack(a, b *orderedRecord) bool {
	shift := time.Duration((a.at-a.stamp)-(b.at-b.stamp)) * time.Microsecond
	return !b.columnTime && b.stamp >= a.stamp && (shift-time.Hour).Abs() <= maxOverlap
}

// definitelyOlder reports whether a, which compareBy puts before b, was certainly committed first. Without log
// positions, that is unknown for rows that concurrent transactions may have written.
func definitelyOlder(by string, a, b *orderedRecord) bool {
	if by == byPosition {
		return true
	}
	if by != byTime && insertedTogether(a, b) {
		return true // within one transaction, the ids are in the order of the inserts
	}
	if a.at == 0 || b.at == 0 { // the remaining tests need both times
		return false
	}
	if by == byCommit {
		return b.at-a.at > commitTimeSkew
	}
	if by == byTime && orderedInOneListing(a, b) {
		return true
	}
	return timestampsAgree(a, b)
}

// orderedInOneListing reports whether one snapshot or recovery sent both records, and should have sent a first: the ids
// are out of order, so the creation time decides, and that of a is earlier.
func orderedInOneListing(a, b *orderedRecord) bool {
	return a.rank != 0 && a.at < b.at && sentFromTable(a, b)
}

// timestampsAgree reports whether a was created long before b, and its record's timestamp shows an earlier commit too.
// Creation times alone do not suffice: the transaction of a may have stayed open for minutes, waiting for that of b.
func timestampsAgree(a, b *orderedRecord) bool {
	committedEarlier := !a.columnTime && b.stamp-a.stamp > commitTimeSkew
	createdLongBefore := b.at-a.at > int64(maxOverlap/time.Microsecond)
	return committedEarlier && createdLongBefore
}

// insertedTogether reports whether one transaction inserted both rows. An equal transaction id does not suffice,
// because rows that one UPDATE has marked as delivered share it too. The commit time or the creation time must be
// equal as well.
func insertedTogether(a, b *orderedRecord) bool {
	if a.tx == "" || a.tx != b.tx {
		return false
	}
	sameCreationTime := a.columnTime && a.at == b.at
	return a.stamp == b.stamp || sameCreationTime
}

// sentFromTable reports whether two records come from one snapshot or recovery, which gives all its records the time of
// its start. Their order was then chosen without the log, so concurrent transactions cannot explain it.
//
// Such records have the same timestamp, well after both rows were created. If they came from the log, both transactions
// would have had to commit in the same millisecond. A timestamp on a whole second does not count, because MariaDB logs
// commit times in seconds, so that many transactions share one.
func sentFromTable(a, b *orderedRecord) bool {
	sameMillisecond := a.stamp == b.stamp && a.stamp%second != 0
	return sameMillisecond && a.stamp-max(a.at, b.at) > second
}

package compare

import (
	"fmt"
	"math"
	"slices"

	"github.com/outboxd/outboxd/fault"
)

// A candidate is one row of a group. It may have been added twice, from its table and from the log.
type candidate struct {
	*expected          // the version that is reported: the log's, or the table's if PreferTable is set
	digests   []digest // one for each version; they differ if the row was updated since it was logged
	delivered bool
	logRank   int64 // its rank in the log, if the table's version is reported instead; otherwise 0
	completed bool  // the log's version is reported, and the table has another that is not erased
}

// candidatesOf returns the group's rows. It merges the table's and the log's version of a row into one candidate.
func (f *gapFinder) candidatesOf(g *group) []candidate {
	preferLog := !f.PreferTable
	rows := addVersions(nil, g, preferLog) // a row's first version is the one that is reported
	return addVersions(rows, g, !preferLog)
}

// addVersions adds the group's events from the log, or else those from the tables, to rows. An event joins the
// candidate that has only the other version of its row. If there is none, it becomes a new candidate.
func addVersions(rows []candidate, g *group, inLog bool) []candidate {
	for i := range g.events {
		event := &g.events[i]
		if event.inLog != inLog {
			continue
		}
		same := slices.IndexFunc(rows, func(row candidate) bool {
			return row.inLog != inLog && len(row.digests) == 1 && row.table == event.table
		})
		if same < 0 {
			rows = append(rows, candidate{expected: event, digests: []digest{event.digest}})
			continue
		}
		rows[same].digests = append(rows[same].digests, event.digest)
		if inLog {
			rows[same].logRank = event.rank
		} else {
			rows[same].completed = event.digest != rows[same].digest && !event.erased
		}
	}
	return rows
}

// produced reports whether a record equals one of the row's versions.
func (c *candidate) produced(record observed) bool {
	return slices.Contains(c.digests, record.digest)
}

// lastRecordIn returns the location of the last record of row c. A row that comes from the database's log gets
// noLocation, because the sort key does not apply to it.
func (c *candidate) lastRecordIn(g *group) recordLocation {
	last := noLocation
	if c.inLog {
		return last
	}
	firstOffset := int64(math.MaxInt64)
	for _, record := range g.records {
		if !c.produced(record) {
			continue
		}
		firstOffset = min(firstOffset, record.offset)
		if record.offset > last.offset {
			last = recordLocation{partition: record.partition, offset: record.offset, Row: c.sortRow()}
			last.Published = record.at
		}
		last.firstOffset = firstOffset
	}
	return last
}

// matchGroup decides which of a group's rows are delivered, and which of its records have no row. A group usually has
// one of each. The results go to f.byKey, where classifyShard finds the absent rows that a later event of their key has
// overtaken.
func (f *gapFinder) matchGroup(g *group) error {
	rows := f.candidatesOf(g)
	// Start with the records that no row has produced.
	extra := slices.DeleteFunc(slices.Clone(g.records), func(record observed) bool {
		return slices.ContainsFunc(rows, func(row candidate) bool { return row.produced(record) })
	})
	if err := f.addUndoneRecords(g, rows, extra); err != nil {
		return err
	}

	for i := range rows {
		row := &rows[i]
		inKafka := slices.ContainsFunc(g.records, row.produced) || slices.ContainsFunc(g.replays, row.produced)
		row.delivered = inKafka && f.hasOwnRecord(g, rows, i) // equal rows of several tables need a record each
		if f.gap.RepeatedID == nil {
			f.gap.RepeatedID = f.checkRepeatedID(g, row, rows[:i])
		}

		var sameIDRecord *observed
		if !row.delivered && len(extra) > 0 {
			sameIDRecord = new(extra[sameIDRecordIndex(extra, row.expected)])
			// A record with the row's key may be its own, from before an update, so it does not count as extra.
			extra = slices.DeleteFunc(extra, row.sameKey)
		}

		if len(rows) == 1 && f.notResent[topicID{g.topic, string(g.id)}] {
			row.delivered = false // it must be published again, despite its record
		}

		var err error
		if row.delivered {
			err = f.addDeliveredRow(g, row)
		} else {
			err = f.addAbsentRow(g, row, sameIDRecord)
		}
		if err != nil {
			return err
		}
	}
	return f.addExtraRecords(g, extra)
}

// addUndoneRecords ranks the records whose id may have been given to a new row of the same key. They are not counted as
// extra, but may have overtaken an absent row all the same.
func (f *gapFinder) addUndoneRecords(g *group, rows []candidate, unmatched []observed) error {
	if !f.OtherHistory || len(unmatched) == 0 {
		return nil
	}
	if _, numeric := numericID(g.id); !numeric { // no other id is used again
		return nil
	}
	for _, record := range unmatched {
		if !slices.ContainsFunc(rows, func(row candidate) bool { return row.sameKey(record) }) {
			continue
		}
		if err := f.addRanked(g, record.key, record.at, origin{table: noTable}, noLocation); err != nil {
			return err
		}
	}
	return nil
}

// addExtraRecords counts the group's records without a row. Such a record may have overtaken an absent row too, so it
// goes to the file of its key.
func (f *gapFinder) addExtraRecords(g *group, extra []observed) error {
	for i := range extra {
		record := &extra[i]
		if !f.WasErased(g.id) {
			f.gap.Extra.Add(f.names[g.topic], g.id)
			f.orphans.addOrphan(g.topic, record)
		}
		if err := f.addRanked(g, record.key, record.at, origin{table: noTable}, noLocation); err != nil {
			return err
		}
	}
	return nil
}

// checkRepeatedID fails if a table has two rows with the group's id, of which only one is delivered. A recovery selects
// rows by table and id, so it could not publish just the other.
func (f *gapFinder) checkRepeatedID(g *group, row *candidate, earlier []candidate) error {
	disagrees := func(other candidate) bool { return other.table == row.table && other.delivered != row.delivered }
	if !slices.ContainsFunc(earlier, disagrees) {
		return nil
	}
	return fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil,
		fmt.Sprintf("several rows of %s have the id %q, and only some of them are in Kafka", f.names[row.table], printable(g.id)),
		fault.Detail("Nothing was changed."),
		fault.Do("Set OUTBOXD_COLUMN_ID to a unique column, or use `outboxd checkpoint set`."))
}

// addAbsentRow writes an absent row to the file of its key. sameIDRecord may be nil.
func (f *gapFinder) addAbsentRow(g *group, row *candidate, sameIDRecord *observed) error {
	f.absentRows++
	if !row.inLog && len(row.digests) == 1 {
		f.newIDs.addListed(f.originOf(&row.origin), row.digest)
	}
	if row.completed {
		f.gap.Completed++
	}
	if row.logRank > 0 { // it is taken from the table instead of the log
		// A recovery publishes the tables before the log. If the log has rows 1 and 2, and 2 is taken from the table,
		// then the recovery itself makes 2 overtake 1. This entry lets the last pass notice that.
		moved := origin{table: movedSeries, rank: row.logRank}
		if err := f.addRanked(g, row.key, row.createdAt(), moved, noLocation); err != nil {
			return err
		}
	}
	return f.addAbsent(f.byKey, g, row.expected, sameIDRecord, row.logRank)
}

// addDeliveredRow reports a delivered row to the Selector, and writes it to the file of its key.
func (f *gapFinder) addDeliveredRow(g *group, row *candidate) error {
	if err := f.Delivered(f.originOf(&row.origin)); err != nil {
		return err
	}
	location := row.lastRecordIn(g)
	if location != noLocation {
		f.orphans.addKept(g.topic, location)
	}
	if f.mayShareRecords(g, row) { // the record may belong to another table's row, so its offset proves nothing
		location = noLocation
	}
	return f.addRanked(g, row.key, row.createdAt(), row.origin, location)
}

// addRanked writes an entry for an event that may have overtaken the absent rows of its key. at is the event's time,
// and location is where Kafka has its record, or noLocation.
//
// The entry has two readers. readReplacedKeys reads only the first fields, which must match those that addSuccessor
// writes. readDelivered reads all of them.
func (f *gapFinder) addRanked(g *group, key []byte, at int64, row origin, location recordLocation) error {
	if len(key) == 0 { // records without a key have no order
		return nil
	}
	e := f.newEntry(isSuccessor, f.names[g.topic], g.id)
	e.bytes(key)
	e.int(at)
	e.int(row.table)
	e.int(row.rank)
	e.bool(row.inLog)
	e.int(location.partition)
	e.int(location.offset)
	e.int(location.firstOffset)
	e.int(int64(location.Tx))
	e.int(location.Committed)
	e.int(location.Published)
	e.bool(location.ColumnTime)
	return f.byKey.Add(key, e.b)
}

// hasOwnRecord reports whether a record that equals rows[i] can have come from that row, and not from another tenant's.
// g has the records with the row's topic and id, and at least one of them must equal the row. The delivered field of
// rows[:i] must be set already.
//
// Tenants share topics but number their events independently, so two of them can have rows with the same id, key and
// value. Their records then look alike.
//
// Tenants a, b and c have equal rows, and Kafka has two such records. The row of a precedes the checkpoint, so one
// record is a's. The other goes to b, which is asked first. None is left for c, whose row is therefore absent.
func (f *gapFinder) hasOwnRecord(g *group, rows []candidate, i int) bool {
	row := &rows[i]
	if !f.isTenant(row.table) { // only tenants compete for records
		return true
	}
	if !f.FollowsCheckpoint(f.originOf(&row.origin)) { // a row that may precede the checkpoint has the first claim
		return true
	}
	differs := func(record observed) bool { return !row.produced(record) }
	equal := slices.DeleteFunc(slices.Concat(g.records, g.replays), differs) // the records that equal the row

	// The events from before the checkpoint are counted twice, by their records and by their rows, and the larger count
	// applies. The rows alone would not do, because they may have been purged.
	oldRecords := f.countOldRecords(row, equal)
	oldRows, servedRows := f.countRivalRows(rows, i, equal[0])
	taken := max(oldRows, oldRecords) + servedRows
	return len(equal) > taken
}

// countOldRecords returns how many of the records that equal row belong to other events, from before the checkpoint.
func (f *gapFinder) countOldRecords(row *candidate, equal []observed) (oldRecords int) {
	for _, record := range equal {
		if record.at > f.ReadUntil.UnixMicro() {
			continue
		}
		// Commit times can be whole seconds, so the row's own record may seem to precede the checkpoint. It counts as
		// old only if it clearly predates the row, or if it may come from another tenant's deleted row. The latter
		// may have the row published twice, which is better than losing it.
		predatesRow := record.at < row.createdAt()-second
		if predatesRow || f.TenantRowsDeleted {
			oldRecords++
		}
	}
	return oldRecords
}

// countRivalRows counts the rows of other tables that equal record, and have a better claim to it than rows[i]. The old
// ones may precede the checkpoint. The served ones follow it, but were asked first and have been given a record.
func (f *gapFinder) countRivalRows(rows []candidate, i int, record observed) (old, served int) {
	for j := range rows {
		other := &rows[j]
		if other.table == rows[i].table || !other.produced(record) {
			continue
		}
		if !f.FollowsCheckpoint(f.originOf(&other.origin)) {
			old++
		} else if j < i && other.delivered {
			served++
		}
	}
	return old, served
}

// mayShareRecords reports whether a record that equals a row may be another tenant's, so that its offset says nothing
// about the row's order.
func (f *gapFinder) mayShareRecords(g *group, row *candidate) bool {
	equal := 0
	for _, record := range g.records {
		if row.produced(record) {
			equal++
		}
	}
	return f.isTenant(row.table) && equal > 1
}

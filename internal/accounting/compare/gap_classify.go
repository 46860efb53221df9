package compare

import (
	"time"

	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/sortkey"
)

// A series is the events of one key whose ranks can be compared: those of one table, or those of the log.
type series struct {
	topicKey
	table int64 // an index into Comparison.names, or one of the constants below
}

// The values of series.table that are not a table.
const (
	noTable      = -1 // the records without a row, ranked by their numeric id
	logSeries    = -2 // the rows of the log
	recordSeries = -3 // the records without a row, ranked by their timestamp
	movedSeries  = -4 // the absent rows of the log that are taken from the table (PreferTable), ranked as in the log
)

// seriesOf returns the series of a row.
func seriesOf(key topicKey, table int64, inLog bool) series {
	if inLog {
		return series{key, logSeries}
	}
	return series{key, table}
}

// ranks holds a rank for each series, such as the highest delivered one.
type ranks map[series]int64

func (r ranks) raise(s series, rank int64) {
	if highest, ok := r[s]; !ok || rank > highest {
		r[s] = rank
	}
}

func (r ranks) lower(s series, rank int64) {
	if lowest, ok := r[s]; !ok || rank < lowest {
		r[s] = rank
	}
}

// shardState is what classifyShard knows about the keys of one shard.
type shardState struct {
	replaced map[topicKey]bool // the keys whose older records compaction had a reason to remove
	last     ranks             // the highest delivered ones
	parked   ranks             // the highest parked ones; an event that does not go ahead is parked behind these
	maxAhead ranks             // no row above these goes ahead of the parked events; see goesAhead

	// Conflicts are collected twice, because an operator may decide to publish the doubtful rows too.
	published    *conflictFinder // for the rows that the Selector publishes
	withDoubtful *conflictFinder // for those and the doubtful ones
}

// classifyShard passes the absent rows of one shard to the Selector, and adds their conflicts to f.gap. The shard has
// two kinds of entry, from matchGroup: the absent rows, and their possible successors, which are the events that may
// have overtaken them.
func (f *gapFinder) classifyShard(each spill.Entries) error {
	replaced, err := readReplacedKeys(each)
	if err != nil {
		return err
	}
	shard := &shardState{
		replaced:     replaced,
		last:         ranks{},
		parked:       ranks{},
		maxAhead:     ranks{},
		published:    f.newConflictFinder(&f.gap.Conflicts),
		withDoubtful: f.newConflictFinder(&f.gap.WithDoubtful),
	}
	delivered, err := f.readDelivered(each, shard)
	if err != nil {
		return err
	}
	f.testSortKeys(delivered)

	err = each(func(b []byte) error {
		e := entry{b}
		if e.readInt() != isEvent { // not an absent row
			return nil
		}
		event := readAbsent(&e)
		return f.classifyAbsent(&event, shard)
	})
	if err != nil {
		return err
	}
	shard.published.finish()
	shard.withDoubtful.finish()
	return nil
}

// classifyAbsent asks the Selector about one absent row. If the row may be published, it looks for its conflicts.
func (f *gapFinder) classifyAbsent(event *absentEvent, shard *shardState) error {
	key := topicKey{event.topic, string(event.key)}
	row := f.absenceOf(event, shard.replaced[key])

	if event.inLog && !event.inBoth && f.newIDs.isOriginal(row.Row, event.digest) {
		f.gap.Renumbered[row.Table] = true
	}

	overtaken := f.isOvertaken(event, key, shard.last)
	if overtaken && f.mayBeCompactedAway(&row, shard.replaced[key]) {
		row.Record = evidence.Superseded // the later event may have replaced the row's record
	}

	row.GoesAhead = f.goesAhead(event, row, key, shard)

	choice, err := f.Absent(row)
	if err != nil {
		return err
	}
	if choice == Omit || len(event.key) == 0 { // only a published row with a key can be out of order
		return nil
	}

	overtakenByParked := !row.GoesAhead && f.isOvertaken(event, key, shard.parked)
	overtaken = overtaken || overtakenByParked || overtakenByRecovery(event, key, shard.last) || f.mayBeOvertakenWithoutTrace(event, &row)
	shard.withDoubtful.add(event, key, overtaken)
	if choice == Publish {
		shard.published.add(event, key, overtaken)
	}
	return nil
}

// goesAhead reports whether a row is published ahead of the parked events.
//
// Say that a topic has acknowledged the events 1 and 2 of a key and is then deleted, so that 3 is parked. Publishing 1
// and 2 ahead restores what the topic had. That is wrong for a row that follows a parked event of its key, or one that
// is published in the ordinary way, because it would overtake that event.
//
// A row that goes ahead needs its topic. If that will not exist, a row is rather parked, if that is harmless or allowed.
func (f *gapFinder) goesAhead(event *absentEvent, row Absence, key topicKey, shard *shardState) bool {
	if !f.AnyParked || event.inLog {
		return false
	}
	if lacksTopic := len(f.extents[row.Topic]) == 0 && !f.RestoresTopics; lacksTopic && (f.MayReorder || !f.isOvertaken(event, key, shard.parked)) {
		return false
	}
	if limit, ok := shard.maxAhead[series{key, event.table}]; ok && event.rank > limit {
		return false
	}
	return f.Preview(row) == WasLost
}

// mayBeOvertakenWithoutTrace reports whether a later event of the key may have lost both its row and its record. Purging
// keeps a missing row for as long as it takes, so that retention may have passed by the time of its recovery.
func (f *gapFinder) mayBeOvertakenWithoutTrace(event *absentEvent, row *Absence) bool {
	if row.Record != evidence.MayBeGone {
		return false
	}
	published, _ := f.wasPublished(event)
	return published && f.LacksLaterRows != nil && f.LacksLaterRows(row.Row)
}

// mayBeCompactedAway reports whether compaction may have removed a row's record. keyReplaced is as for absenceOf.
func (f *gapFinder) mayBeCompactedAway(row *Absence, keyReplaced bool) bool {
	if row.Record != evidence.MayBeGone {
		return false
	}
	return f.extents[row.Topic][0].Cleanup == Compacting && keyReplaced // MayBeGone implies that there is a partition
}

// overtakenByRecovery reports whether the recovery itself would publish a later event of the key first. That can happen
// because it publishes the tables before the log. Say that the log has rows 1 and 2, but the table only 2. With
// PreferTable, row 2 is published from the table, and so before 1.
func overtakenByRecovery(event *absentEvent, key topicKey, last ranks) bool {
	return event.inLog && last[series{key, movedSeries}] > event.rank
}

// readDelivered fills the ranks of a shard, and returns where Kafka has its delivered rows.
func (f *gapFinder) readDelivered(each spill.Entries, shard *shardState) (delivered *recordLocations, err error) {
	delivered = &recordLocations{bySeries: map[series][]recordLocation{}}
	err = each(func(b []byte) error {
		e := entry{b}
		if e.readInt() != isEvent { // not an absent row
			noteSuccessor(&e, shard.last, delivered)
			return nil
		}

		// An absent row may have been delivered, and its record removed since. It counts, as consumers have seen it.
		event := readAbsent(&e)
		key := topicKey{event.topic, string(event.key)}
		if len(event.key) == 0 {
			return nil
		}
		own := seriesOf(key, event.table, event.inLog)
		switch f.Preview(f.absenceOf(&event, shard.replaced[key])) {
		case WasSent:
			shard.last.raise(own, event.rank)
		case IsParked: // an acknowledged row of the same rank precedes it, or that would have been parked too
			shard.parked.raise(own, event.rank)
			shard.maxAhead.lower(own, event.rank)
		case IsDue:
			if f.AnyParked {
				shard.maxAhead.lower(own, event.rank-1)
			}
		default:
		}
		return nil
	})
	return delivered, err
}

// noteSuccessor adds the entry of a possible successor to last and delivered. It reads the fields that follow the
// entry's kind, in the order in which addRanked has written them.
func noteSuccessor(e *entry, last ranks, delivered *recordLocations) {
	topic := e.readInt()
	id := e.readBytes()
	key := topicKey{topic, string(e.readBytes())}
	at := e.readInt()
	table := e.readInt()
	rank := e.readInt()
	inLog := e.readBool()

	if table == noTable { // a record without a row has no rank, so its time and its id stand in for one
		last.raise(series{key, recordSeries}, at)
		number, numeric := numericID(id)
		if !numeric {
			return
		}
		rank = number
	}
	own := seriesOf(key, table, inLog)
	last.raise(own, rank)
	delivered.add(own, recordLocation{
		partition:   e.readInt(),
		offset:      e.readInt(),
		firstOffset: e.readInt(),
		Row: sortkey.Row{
			Rank:       rank,
			Created:    at,
			Tx:         uint32(e.readInt()),
			Committed:  e.readInt(),
			Published:  e.readInt(),
			ColumnTime: e.readBool(),
		},
	})
}

// absenceOf describes an absent event to the Selector. keyReplaced means that its key has another record, or had a
// tombstone, so that compaction had a reason to remove the event's record.
func (f *gapFinder) absenceOf(event *absentEvent, keyReplaced bool) Absence {
	row := Absence{Row: f.rowOf(event), Topic: f.names[event.topic]}
	row.SameIDRecordIsOther = row.HasSameIDRecord && event.followsSameIDRecord()
	if at := event.createdAt(); at != 0 {
		row.At = time.UnixMicro(at).UTC()
	}
	row.Record, _ = f.recordOf(event, keyReplaced)
	if f.notResent[topicID{event.topic, string(event.id)}] { // it must be published again, despite its record
		row.Record, row.NotResent = evidence.Absent, true
	}
	return row
}

// isOvertaken reports whether a later event of the absent event's key was delivered. Say that a key has rows of rank 1
// to 4, and Kafka has 1 and 3. Rows 2 and 4 are absent, and 2 is overtaken.
//
// The option Overrun means that the connector may have published events from after the gap. A record whose order is
// unknown then counts as later.
func (f *gapFinder) isOvertaken(event *absentEvent, key topicKey, last ranks) bool {
	// The rows of the log follow all the rows that only a table has.
	lastInLog, anyInLog := last[series{key, logSeries}]
	if event.inLog { // the log has the later events too, unless the server has lost them
		return (anyInLog && lastInLog > event.rank) || (f.OtherHistory && f.overtakenByRowless(event, key, last))
	}
	if anyInLog {
		return true
	}

	if lastInTable, ok := last[series{key, event.table}]; ok {
		tieCountsAsLater := lastInTable == event.rank && f.Overrun
		if lastInTable > event.rank || tieCountsAsLater {
			return true
		}
	}
	return f.overtakenByRowless(event, key, last)
}

// overtakenByRowless reports whether a record without a row counts as later than an absent event. Such a record has no
// rank. If both ids are numbers they decide, but only with the option RankExtra. Otherwise the times decide, but only
// with Overrun. Ids from pools need both.
//
// Say that a restore has undone the published event 60. An absent row 2 may be older, or may have been written since
// with an id that has gone back. It counts as overtaken unless its time shows that it is the newer one.
func (f *gapFinder) overtakenByRowless(event *absentEvent, key topicKey, last ranks) bool {
	newest, anyRowless := last[series{key, recordSeries}]
	if !anyRowless || (f.OtherHistory && event.isNewerThan(newest)) {
		return false
	}
	byID, laterByTime := f.RankExtra, f.Overrun && newest >= event.createdAt()

	// A row that was published before precedes the gap, so any record may follow it.
	switch published, by := f.wasPublished(event); {
	case !published:
	case by.IsZero():
		byID, laterByTime = true, newest >= event.earliestCreation()
	case newest > by.UnixMicro():
		return true
	default: // MariaDB's commit times are whole seconds, so an equal time may be a later one
		byID, laterByTime = true, laterByTime || newest == by.UnixMicro()
	}

	id, numeric := numericID(event.id)
	if highestID, ok := last[series{key, noTable}]; ok && numeric {
		return (byID && highestID > id) || (laterByTime && f.idsMayBePooled(event))
	}
	return laterByTime
}

func (f *gapFinder) wasPublished(event *absentEvent) (published bool, by time.Time) {
	if f.WasPublished == nil || event.inLog {
		return false, by
	}
	return f.WasPublished(f.originOf(&event.origin))
}

// earliestCreation allows for a creation time whose zone is unknown.
func (a *absentEvent) earliestCreation() int64 {
	if a.hasInstant {
		return a.createdAt() - second // MariaDB's commit times are whole seconds
	}
	return a.createdAt() - creation.ZoneMargin.Microseconds()
}

// idsMayBePooled reports whether a later event of a row's table can have a lower id. The delivered rows reveal that by
// their times, unless the server has lost them.
func (f *gapFinder) idsMayBePooled(event *absentEvent) bool {
	basis := f.SortKey(f.names[event.table]).Basis
	return basis == sortkey.Time || basis == sortkey.TransactionStart || (f.OtherHistory && basis != sortkey.Counter)
}

// isNewerThan reports whether an event was certainly written after that of a record with the given timestamp. A time
// without a zone cannot show that, nor can a timestamp that the application has chosen. MariaDB's are whole seconds.
func (a *absentEvent) isNewerThan(timestamp int64) bool {
	return (a.inLog || a.hasInstant) && !a.columnTime && a.createdAt() > timestamp+second
}

// followsSameIDRecord reports whether an event is another one than that of its same-id record. Its time shows that, or
// else its key, which is rarely updated.
func (a *absentEvent) followsSameIDRecord() bool {
	switch {
	case a.columnTime || (!a.inLog && !a.hasInstant):
		return !a.sameIDRecord.sameKey
	case a.inLog: // its own record has its commit time
		return a.createdAt() > a.sameIDRecord.at+millisecond
	}
	return a.isNewerThan(a.sameIDRecord.at)
}

package compare

import (
	"slices"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/creation"
)

const (
	// firstRecords is how many records describe the beginning of a partition.
	firstRecords = 100
	// HeadOffsets is how many offsets are expected to hold them. Half may be the markers of transactions.
	HeadOffsets = 2*firstRecords + 20
	// So many keys are taken to be more than an operator has released from parking.
	manyKeys = 20
	// So many transactions are taken to be more than were open at one time.
	manyCommits = 60

	hour = int64(time.Hour / time.Microsecond)
)

// NoNumber is the NumberOf an id that is no integer, or a negative one.
const NoNumber = -1

// NumberOf returns an id as an integer, or NoNumber.
func NumberOf(id []byte) int64 {
	if len(id) > len("9223372036854775807") { // spares a UUID the cost of an error
		return NoNumber
	}
	n, err := strconv.ParseUint(string(id), 10, 63)
	if err != nil {
		return NoNumber
	}
	return int64(n)
}

// A Sighting is a record without its id and contents. It is small, so a caller can keep it for later comparisons.
type Sighting struct {
	Offset, At, Number int64 // At is the timestamp, and Number is the NumberOf the id
	Replay             bool

	hasID, hasKey bool
	key           [keyHashSize]byte
	digest        digest
	ignored       int64
	schemaID      int64
	partitionHash int64
}

// extent is an Extent with what was read from it.
type extent struct {
	Extent
	records int64 // number of records read
	// begins is the time at which the partition is taken to begin: the latest timestamp among its first records. The
	// very first may be misleadingly old, if it is an event that was released from parking or sent late.
	begins int64

	leading         []leadingRecord // its first events
	afterHole, last Sighting        // the last record that follows an empty offset, and the last of all
	absent          int64           // the rows without a record whose ids are below that of last
	keysMoved       bool            // the same for all partitions of a topic; see noteMovedKeys
	rowsSince       int64           // Options.RowsSince
}

type leadingRecord struct {
	Sighting
	table, created int64 // of its row; table is noTable if that is not among the events
}

// note adds a record. The records must come in the order of their offsets.
func (e *extent) note(s *Sighting) {
	if e.Scattered && s.Offset >= e.Start+HeadOffsets {
		return
	}
	e.records++
	if e.records <= firstRecords {
		e.begins = max(e.begins, s.At)
	}
	if len(e.leading) < firstRecords && s.hasID && !s.Replay {
		e.leading = append(e.leading, leadingRecord{Sighting: *s, table: noTable})
	}
	if e.records == 1 || s.Offset != e.last.Offset+1 {
		e.afterHole = *s
	}
	e.last = *s
}

// noteRows tells the partitions which of their leading records belong to a group's rows, and counts the absent rows.
func (c *Comparison) noteRows(g *group) {
	partitions := c.extents[c.names[g.topic]]
	for i := range g.events {
		event := &g.events[i]
		if event.inLog || event.isRejected() {
			continue
		}
		own := slices.IndexFunc(g.records, event.equals)
		for j := range partitions {
			e := &partitions[j]
			switch {
			case own >= 0 && g.records[own].partition == int64(e.Partition):
				e.noteRow(g.records[own].offset, event)
			case len(g.records) == 0 && inPartition(event.partitionHash, e.Partition, len(partitions)) && NumberOf(g.id) < e.last.Number:
				e.absent++
			}
		}
	}
}

func (e *extent) noteRow(offset int64, row *expected) {
	for i := len(e.leading) - 1; i >= 0 && e.leading[i].Offset >= offset; i-- {
		if r := &e.leading[i]; r.Offset == offset {
			r.table, r.created, r.partitionHash = row.table, row.created, row.partitionHash
		}
	}
}

// inPartition reports whether a hash can select a partition, in a topic with count of them. An unknown one selects any.
func inPartition(hash int64, partition int32, count int) bool {
	return hash < 0 || int64(partition) == hash%int64(count)
}

// noteMovedKeys finds the topics in which a leading record's key belongs in another partition today, as after the
// topic has got more. It must follow noteRows.
func (c *Comparison) noteMovedKeys() {
	for _, partitions := range c.extents {
		moved := slices.ContainsFunc(partitions, func(e extent) bool {
			return slices.ContainsFunc(e.leading, func(r leadingRecord) bool { return !inPartition(r.partitionHash, e.Partition, len(partitions)) })
		})
		for i := range partitions {
			partitions[i].keysMoved = moved
		}
	}
}

// mayHaveMoved reports whether the event may have gone to another partition than it would today. That of a pinned
// event, whose hash is the partition's number, never changes.
func (a *absentEvent) mayHaveMoved(partitions []extent) bool {
	return len(partitions) > 0 && partitions[0].keysMoved && a.partitionHash >= int64(len(partitions))
}

// againstEveryLogStart is againstLogStart for an event that may have moved.
//
// Say that its key belongs in partition 1 today, which begins on Monday, and that partition 2 begins on Thursday. An
// event from Wednesday may have been deleted from partition 2. That is ruled out if it follows the first records of
// partition 1 and those all belong there, because the keys had then moved already.
func (a *absentEvent) againstEveryLogStart(partitions []extent) evidence.Record {
	record := evidence.Absent
	for i := range partitions {
		switch p := &partitions[i]; {
		case p.Partial:
		case inPartition(a.partitionHash, p.Partition, len(partitions)) && a.followsLeadingRecords(p, len(partitions)):
			return evidence.Absent
		case p.Start > 0:
			record = max(record, a.againstLogStart(p, len(partitions)))
		}
	}
	return record
}

// againstLogStart says whether retention can explain the absence, in a topic of count partitions from which records have
// been deleted.
//
// Suppose that the partition's first records are from Monday noon. An event from Sunday may have been deleted. One from
// Monday evening should still be there, unless its time is in another zone than assumed, so without further evidence it
// is only overdue. One from Wednesday is absent in any zone.
func (a *absentEvent) againstLogStart(partition *extent, count int) evidence.Record {
	newerThanStart := partition.records > 0 && a.createdAfter(partition.begins)
	// Timestamps that come from a column need not rise within a partition, so they never give certainty.
	newerInEveryZone := newerThanStart && a.stamp-creation.ZoneMargin.Microseconds() > partition.begins && !a.columnTime
	switch {
	case newerInEveryZone, a.followsLeadingRecords(partition, count):
		return evidence.Absent
	case newerThanStart, partition.Start == 0: // the key may have had another partition before the topic got more
		return evidence.Overdue
	}
	return evidence.MayBeGone
}

// mayPrecedeHead is againstLogStart for a Scattered partition. It reports whether the result would be MayBeGone, whatever
// the other records are. A higher id than that of the first record makes it depend on them.
func (a *absentEvent) mayPrecedeHead(partition *extent, count int) bool {
	knowsHead := partition.records >= firstRecords || partition.records == partition.End-partition.Start
	number := NumberOf(a.id)
	hasHigherID := number != NoNumber && len(partition.leading) > 0 && a.sortsAfter(&partition.leading[0], number)
	return partition.Start > 0 && knowsHead && !hasHigherID && a.againstLogStart(partition, count) == evidence.MayBeGone
}

// createdAfter reports whether the event is newer than a timestamp, of which Kafka keeps whole milliseconds.
func (a *absentEvent) createdAfter(stamp int64) bool {
	return a.stamp != 0 && a.stamp > stamp+millisecond
}

// followsCommit reports whether the event's time shows that it was committed after a record's transaction.
func (a *absentEvent) followsCommit(stamp int64) bool {
	if a.columnTime { // the transaction may have stayed open
		return a.createdAfter(stamp + hour)
	}
	return a.createdAfter(stamp + second) // MariaDB logs whole seconds, and a column may round its time up to one
}

// followsLeadingRecords reports whether the event was published after the first records of a partition. Retention
// removes a prefix, so it has then not removed the event's record.
//
// Say that the partition begins with the rows 6 to 120, and that row 121 is absent. Its record may still have come
// first, in three ways:
//
//   - It is in another partition, because the topic has got more. Some leading records then belong elsewhere too.
//   - The rows 6 to 120 were parked, and released later. That is ruled out if one of them has the key of 121, and
//     unlikely if they are many.
//   - Their transactions were open when 121 was committed, or their ids come from an older pool. The clock rules that
//     out if it can be trusted. So does a great number of transactions, or of absent rows.
func (a *absentEvent) followsLeadingRecords(partition *extent, count int) bool {
	number := NumberOf(a.id)
	if len(partition.leading) == 0 || !a.sortsAfter(&partition.leading[0], number) { // the usual case
		return false
	}
	clockIsAhead := slices.ContainsFunc(partition.leading, func(r leadingRecord) bool { return r.created > r.At+second })
	// Had the event's record expired, later rows would begin the partition, and clockIsAhead would have seen them.
	precedesRows := partition.rowsSince != 0 && partition.leading[0].At+hour < partition.rowsSince

	keys, commits := map[[keyHashSize]byte]bool{}, map[int64]bool{}
	sameKey, haveRows := false, true
	var latest int64
	for i, r := range partition.leading {
		if !a.sortsAfter(&r, number) || !inPartition(r.partitionHash, partition.Partition, count) {
			return false
		}
		keys[r.key], commits[r.At] = true, true
		sameKey = sameKey || string(r.key[:]) == string(a.key)
		haveRows = haveRows && r.table == a.table
		latest = max(latest, r.At)
		all := i+1 == firstRecords
		if !sameKey && len(keys) < manyKeys && (!all || partition.keysMoved) { // a few keys may all have kept their partition
			continue
		}

		// Without their rows, a wrong time zone would go unnoticed, so the ids must confirm it.
		trustsClock := !clockIsAhead && (haveRows || precedesRows || a.hasInstant || (all && number != NoNumber))
		if trustsClock && a.followsCommit(latest) {
			return true
		}
		// The count includes the rows that were left out, so a clear contradiction by the clock outweighs it.
		precedesByClock := r.At-r.created < hour && a.stamp < r.At-second
		moreThanRemoved := partition.absent > partition.Start && !precedesByClock
		if haveRows && number != NoNumber && (moreThanRemoved || (len(commits) >= manyCommits && !a.columnTime && a.created != 0)) {
			return true
		}
	}
	return false
}

// sortsAfter reports whether neither the ids nor the creation times put the event before a record.
func (a *absentEvent) sortsAfter(r *leadingRecord, number int64) bool {
	lowerID := number != NoNumber && number <= r.Number
	return !lowerID && (r.table != a.table || r.created <= a.created)
}

// mayBeCompacted reports whether compaction may have removed the event's record, given that its key may have had a
// later one. Compaction leaves offsets without a record, so it has removed nothing from a partition that has a record
// at every offset. If the later record is only a guess, the event must also precede the last such offset.
func (a *absentEvent) mayBeCompacted(partitions []extent, isGuess bool) bool {
	return slices.ContainsFunc(partitions, func(e extent) bool {
		hasEmptyOffsets := e.records < e.End-e.Start
		mayBeHere := inPartition(a.partitionHash, e.Partition, len(partitions)) || a.mayHaveMoved(partitions)
		if e.Cleanup == NotCompacting || !hasEmptyOffsets || !mayBeHere {
			return false
		}
		first, number := e.afterHole, NumberOf(a.id)
		sortsAfter := number > first.Number || (number == NoNumber && a.hasInstant)
		followsHoles := e.records > 0 && e.last.Offset == e.End-1 && sortsAfter && a.followsCommit(first.At)
		return !isGuess || !followsHoles
	})
}

package recovery

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// A partition is read from tailFactor offsets for each compared event, plus tailMargin, before its end. That leaves
	// room for duplicates, transaction markers and some records of other producers.
	tailFactor = 3
	tailMargin = 1000
	// sampleMargin replaces tailMargin for the sample of a forecast, which loses little by overlooking a record.
	sampleMargin = 100
	// maxTailHashes limits the memory for each topic. Further events are taken to be in every partition.
	maxTailHashes = 100_000
)

// A shortcut keeps a recovery from reading whole topics and tables for the sake of a few rows.
//
// In shortcutScope it compares only the rows that the checkpoint does not show to have been read. If those have records,
// they are among the last of their partitions. The shortcut notes the rows, and trim limits the read to these tails.
type shortcut struct {
	tails  map[string]*tail // by topic
	margin int64

	horizon *horizon // from before the listing; nil except on Postgres
}

// tail says which partitions of a topic may hold its compared events. The number of partitions is not known until
// trim, so it keeps each event's hash, which modulo that number is the partition.
type tail struct {
	hashes   []uint32 // each event's compare.Event.PartitionHash
	anywhere int64    // the number of other events, which may be in any partition
}

// noteCompared adds an event of the comparison to the tail of its topic.
func (s *shortcut) noteCompared(e *compare.Event) {
	t := s.tails[e.Topic]
	if t == nil {
		t = &tail{}
		s.tails[e.Topic] = t
	}
	if e.PartitionHash >= 0 && len(t.hashes) < maxTailHashes {
		t.hashes = append(t.hashes, uint32(e.PartitionHash))
	} else {
		t.anywhere++
	}
}

// trim shortens each extent to the tail that may hold compared events. If a partition may hold 10 of them, and its last
// stable offset is 50,000, it is read from 50,000 - (3×10 + 1000).
func (s *shortcut) trim(extents []kafkaconn.Extent) {
	// Count the events that each partition may hold. extents has every partition of its topics, so this makes one count
	// for each. It begins with the events that may be anywhere, and the hashes then add the others.
	events := map[string][]int64{} // by topic and partition
	for _, e := range extents {
		events[e.Topic] = append(events[e.Topic], s.tails[e.Topic].anywhere)
	}
	for topic, partitions := range events {
		for _, hash := range s.tails[topic].hashes {
			partitions[hash%uint32(len(partitions))]++
		}
	}
	for i, e := range extents {
		tailLength := tailFactor*events[e.Topic][e.Partition] + s.margin
		extents[i] = e.From(e.Stable - tailLength)
	}
}

// A sample selects some rows, by recent unless that is the zero value.
type sample struct {
	database.Listing
	recent database.Selection
}

// A horizon is a moment in the history of Postgres tables, expressed as a transaction id.
type horizon struct {
	xid       uint32   // every earlier transaction had ended
	relations []uint32 // the OIDs of the tables and their partitions
}

// condition returns SQL that is true at least for the rows that were written or attached since the horizon.
func (h *horizon) condition() string {
	oids := make([]string, len(h.relations))
	for i, oid := range h.relations {
		oids[i] = strconv.FormatUint(uint64(oid), 10)
	}
	// The first term selects the rows that are no older than the horizon; its subquery is evaluated once. A horizon
	// that has become too old to compare has a negative age, which is replaced by the highest, to select every row.
	// The second term selects the rows of partitions that were attached since, whose xmin may be of any age.
	const format = "age(xmin) <= (SELECT CASE WHEN a < 0 THEN 2147483647 ELSE a END FROM age('%d'::xid) a) OR tableoid <> ALL ('{%s}'::oid[])"
	return fmt.Sprintf(format, h.xid, strings.Join(oids, ","))
}

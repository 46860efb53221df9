package recovery

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/contract/summary"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/wiring/command"
	"github.com/outboxd/outboxd/internal/wiring/components"
	"github.com/outboxd/outboxd/source"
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
// A recovery lists the tables, compares rows with Kafka, and lists the tables again to publish the missing ones. In
// shortcutScope it compares only the rows that the checkpoint does not show to have been read. Say that those are 10
// of a million. The shortcut notes them during the first listing, and shortens both later reads:
//
//   - If the 10 rows have records, those are among the last of their partitions. trim limits the read to these tails.
//   - bounds gives the second listing a condition that the 10 rows meet, and most of the others do not.
type shortcut struct {
	tails  map[string]*tail // for trim; by topic
	margin int64            // for trim

	// These are for bounds.
	horizon  *horizon // a transaction id from no later than the compared rows; nil except on Postgres
	lowestID *int64   // of the compared rows of the tables; nil if there is none
	textIDs  bool     // one of their ids is not a number, so lowestID is meaningless
}

// tail says which partitions of a topic may hold its compared events. The number of partitions is not known until
// trim, so it keeps each event's hash, which modulo that number is the partition.
type tail struct {
	hashes   []uint32 // each event's compare.Event.PartitionHash
	anywhere int64    // the number of other events, which may be in any partition
}

// newShortcut returns an empty shortcut. Call it before the first listing, so that the horizon also precedes the rows
// that are committed during that listing.
func (r *recoverer) newShortcut(ctx context.Context) (*shortcut, error) {
	s := &shortcut{tails: map[string]*tail{}, margin: tailMargin}
	if r.sample != nil {
		s.margin = sampleMargin
	}
	if r.horizon == nil || r.forecasting { // a forecast has no second listing
		return s, nil
	}
	xid, relations, err := r.horizon(ctx)
	if err != nil {
		return nil, command.Unreachable(err, command.DatabaseUnreachable, command.DatabaseFix)
	}
	s.horizon = &horizon{xid: xid, relations: relations}
	return s, nil
}

// noteCompared notes an event that was added to the comparison.
func (s *shortcut) noteCompared(e *compare.Event) {
	s.noteForTrim(e)
	if !e.Origin.InLog { // a row of the log is not published from the second listing
		s.noteForBounds(e)
	}
}

// noteForTrim adds an event to the tail of its topic.
func (s *shortcut) noteForTrim(e *compare.Event) {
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

// noteForBounds widens the second listing to include an event's row.
func (s *shortcut) noteForBounds(e *compare.Event) {
	if s.horizon != nil {
		s.horizon.include(e.Tx)
	}
	id, err := strconv.ParseInt(string(e.Origin.ID), 10, 64)
	s.textIDs = s.textIDs || err != nil
	if s.lowestID == nil || id < *s.lowestID {
		s.lowestID = &id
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

// bounds returns a listing of at least the compared rows, and on Postgres of all that were committed since.
// numbered means that the connector has a single outbox table, whose id column is a number.
func (s *shortcut) bounds(numbered bool) source.Listing {
	if s.horizon != nil {
		return source.Listing{Where: s.horizon.condition()}
	}
	if numbered && s.lowestID != nil && !s.textIDs {
		return source.Listing{FromID: strconv.FormatInt(*s.lowestID, 10)}
	}
	return source.Listing{} // all rows
}

// secondListing returns a listing of at least the rows to publish from the tables.
func (r *recoverer) secondListing(g *gapSearch) source.Listing {
	t := r.soleNumberedTable(g)
	listing := g.shortcut.bounds(t != nil)
	if t == nil || g.shortcut.horizon == nil {
		return listing
	}
	// No index serves the horizon's condition, so Postgres would read the whole table again. The plan omits the
	// summarized rows in any case, and the index can find the others.
	id := `"` + strings.ReplaceAll(components.CountedColumns(r.cfg)(t).ID, `"`, `""`) + `"`
	if others := notAmong(id, g.plan.omitted[t.String()]); others != "" {
		listing.Where = fmt.Sprintf("(%s) AND (%s)", others, cmp.Or(listing.Where, "true"))
	}
	return listing
}

// Limits of the condition that notAmong returns.
const (
	maxHoleIDs    = 100_000
	maxHoleRanges = 100
	shortHole     = 16 // the ids of a longer hole are written as a range
)

// notAmong returns a Postgres condition that an index on the column can serve, for the rows whose ids are not in ids.
// It returns "" if ids is nil or empty, or has too many holes.
func notAmong(column string, ids *summary.IDs) string {
	if ids == nil || ids.Len() == 0 {
		return ""
	}
	var terms, singles []string
	var previous int64
	for first, last := range ids.Ranges() {
		switch {
		case terms == nil:
			terms = append(terms, fmt.Sprintf("%s < %d", column, first))
		case first-previous > shortHole:
			terms = append(terms, fmt.Sprintf("%s BETWEEN %d AND %d", column, previous+1, first-1))
		default:
			for id := previous + 1; id < first; id++ {
				singles = append(singles, strconv.FormatInt(id, 10))
			}
		}
		if len(terms) > maxHoleRanges || len(singles) > maxHoleIDs {
			return ""
		}
		previous = last
	}
	if singles != nil {
		terms = append(terms, fmt.Sprintf("%s = ANY ('{%s}')", column, strings.Join(singles, ",")))
	}
	return strings.Join(append(terms, fmt.Sprintf("%s > %d", column, previous)), " OR ")
}

const (
	// firstNormalXID is the lowest transaction id that is ordered with the others. Lower ones are reserved, such as
	// that of frozen rows.
	firstNormalXID = 3
	// maxXIDDistance is how far apart two transaction ids can be for their order to be trusted. Ids wrap around, so a
	// more distant one may be that of a frozen row from an earlier cycle.
	maxXIDDistance = 1 << 30
)

// A horizon is a moment in the history of Postgres tables, expressed as a transaction id.
//
// A recovery reads the tables twice: to compare them, and to publish the missing rows. It takes a horizon before the
// first read, and moves it back to the oldest row that it compares. The second read then asks only for the rows that
// were written since the horizon, instead of transferring all of them.
type horizon struct {
	xid       uint32   // every earlier transaction had ended; 0 means that all rows must be read
	relations []uint32 // the OIDs of the tables and their partitions
}

// include moves the horizon back to a row's xmin, the transaction that wrote it, if xmin is earlier. If xmin cannot
// be compared with the horizon, all rows must be read.
func (h *horizon) include(xmin string) {
	if h.xid == 0 {
		return
	}
	xid, err := strconv.ParseUint(xmin, 10, 32)
	if err != nil || xid < firstNormalXID {
		h.xid = 0
		return
	}
	distance := int32(uint32(xid) - h.xid) // negative if xid is earlier, even across a wraparound
	switch {
	case distance < -maxXIDDistance, distance > maxXIDDistance:
		h.xid = 0
	case distance < 0:
		h.xid = uint32(xid)
	}
}

// condition returns SQL that is true at least for the rows that were written or attached since the horizon. It returns
// "" if all rows must be read.
func (h *horizon) condition() string {
	if h.xid == 0 {
		return ""
	}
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

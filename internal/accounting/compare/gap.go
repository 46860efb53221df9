package compare

import (
	"time"

	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/sortkey"
)

// Absence is a row that has no record, or that an unfinished resend has yet to repeat.
type Absence struct {
	evidence.Row
	Topic  string
	At     time.Time       // its creation time or, for a row of the log, its commit time
	Record evidence.Record // what the topic shows, such as that the row's record may have expired
	// SameIDRecordIsOther means that it is not: no update explains that record.
	SameIDRecordIsOther bool
	// NotResent means that the row has a record, but that a duplicate of an earlier event is its key's last one.
	NotResent bool
	// GoesAhead means that the row, if it is published, must reach its topic ahead of the parked events.
	GoesAhead bool

	// These are set only by EachAbsent.
	Rejected bool // the row cannot become a record
	// PrecedesHead means that more than its creation time puts the row before the first
	// records of its partition: its id, or the timestamp that its record would have.
	PrecedesHead bool
}

// Selector chooses the rows that a recovery publishes. Not every absent row should be: retention may have deleted its
// record, or an operator may have skipped it. The recovery knows such things, and so it implements Selector.
type Selector interface {
	// Delivered is called for each row that has a record, before the other methods.
	Delivered(evidence.Row) error
	// Preview returns what Absent will find. It changes nothing.
	Preview(Absence) Prospect
	// Absent is called once for each row without a record.
	Absent(Absence) (Choice, error)
	// WasErased reports whether outboxd has deleted the row of a record with this id on request.
	WasErased(id []byte) bool
}

// A Prospect is what a row without a record means for the order of the other rows of its key.
type Prospect int

// The prospects.
const (
	Unsent  Prospect = iota // it stays unpublished, unless the operator decides otherwise
	WasSent                 // it was delivered, although its record is gone
	IsParked
	// WasLost means that its topic has acknowledged it, and that it is published again or Doubtful. No parked event
	// held it back then, so none has to now.
	WasLost
	IsDue // it is published, and has never been in its topic or may not have been
)

// Choice is what a Selector does with a row without a record.
type Choice int

// The choices.
const (
	Omit     Choice = iota
	Doubtful        // it is omitted unless the operator decides otherwise
	Publish
)

// GapOptions configures FindGap.
type GapOptions struct {
	Selector
	// Overrun means that the connector may have published rows that follow the gap. If the order of a record and an
	// absent row of the same key is unknown, the record then counts as the later one.
	Overrun bool
	// RankExtra orders the extra records by their numeric ids. An extra record with id 7 then counts as later than an
	// absent row with id 5 and the same key.
	RankExtra bool
	// OtherHistory means that the server may have lost rows whose records Kafka has, as in a restore. Its log then lacks
	// them too, and new rows may have their ids.
	OtherHistory bool
	// These are the methods of evidence.Recovery. Each may be nil.
	WasWrittenByRecovery func(topic string, partition int32, offset int64) bool
	WasPublished         func(evidence.Row) (published bool, by time.Time)
	LacksLaterRows       func(evidence.Row) bool
	// PreferTable applies to a row that was added from both the table and the log. If it is set, the Selector gets the
	// table's version of that row, and otherwise the log's.
	PreferTable bool
	// AnyParked means that some events are parked. Only then does a row go ahead of them; see Absence.GoesAhead.
	AnyParked bool
	// MayReorder means that the operator allows rows to follow later events. One whose topic does not exist is then
	// parked.
	MayReorder bool
	// RestoresTopics means that a deleted topic is created again before its rows are published.
	RestoresTopics bool
	// RanksCanRepeat means that some rows of a table have equal ranks. Only then does FindGap look for absent rows
	// that tie, which takes memory.
	RanksCanRepeat bool
	// ObserveOrder runs the third pass even if no row is absent, in order to fill Gap.Delivered.
	ObserveOrder bool
	// SortKey returns the sort order by which a table's rows were ranked.
	SortKey func(table string) sortkey.Key

	// The remaining fields are needed only for tenants. Two tenants can have equal rows, and these fields help to
	// decide which of them a record belongs to (see hasOwnRecord).

	// FollowsCheckpoint reports whether a row certainly follows the checkpoint.
	FollowsCheckpoint func(evidence.Row) bool
	// ReadUntil is the time of the last commit before the checkpoint.
	ReadUntil time.Time
	// TenantRowsDeleted means that rows were deleted from a tenant, so a record may belong to a row that is gone.
	TenantRowsDeleted bool
}

// Examples counts rows and keeps the first of them.
type Examples struct {
	Count int64  `json:"count"`
	Topic string `json:"topic,omitempty"`
	ID    string `json:"id,omitempty"`
}

// Add counts a row.
func (e *Examples) Add(topic string, id []byte) {
	e.Count++
	if e.Count == 1 {
		e.Topic = topic
		e.ID = printable(id)
	}
}

// Gap is what FindGap learns in addition to the state of each row.
type Gap struct {
	// Conflicts says what would be out of order if the rows for which the Selector chose Publish were published.
	Conflicts
	// WithDoubtful are the conflicts if the Doubtful rows are published too.
	WithDoubtful Conflicts
	// Delivered says how well Kafka's order agrees with each sort key.
	Delivered map[Sorting]DeliveredOrder
	// Completed counts the absent rows of the log for which the table has other values, apart from an erased payload. It
	// is 0 with PreferTable.
	Completed int64
	// Extra counts the records without a row, unless that was erased.
	Extra Examples
	// Orphans says where the extra records lie among the others. If all are old, a cleanup job can explain them.
	Orphans evidence.Orphans
	// Renumbered has the tables whose absent events have other ids in the log.
	Renumbered map[string]bool
	// RepeatedID is a fault if the result cannot be published, because a table has several rows with one id.
	RepeatedID error
}

// gapFinder is one call of FindGap.
type gapFinder struct {
	*Comparison
	GapOptions
	notResent  map[topicID]bool // the events that a resend has yet to repeat; they count as absent despite a record
	byKey      *spill.Set       // by record key, the absent rows and the events that may have overtaken them
	absentRows int64
	orphans    orphanFinder
	newIDs     renumberingFinder
	gap        Gap
}

// FindGap tells a recovery which rows Kafka lacks, and whether they can still be published in order: if Kafka has
// events 1 and 3 of a key, event 2 cannot. It is an alternative to Compare, and may be repeated.
//
// It takes three passes:
//
//  1. findNotResent finds the events of an unfinished resend, which count as absent despite their records.
//  2. matchGroup matches rows and records by id, and writes both to temporary files by key.
//  3. classifyShard compares, for each key, the ranks of the absent rows with those of the delivered ones, and passes
//     the absent rows to the Selector.
func (c *Comparison) FindGap(o GapOptions) (Gap, error) {
	f := gapFinder{Comparison: c, GapOptions: o, newIDs: renumberingFinder{}, byKey: spill.NewSet(c.dir, "gap")}
	defer f.byKey.Close()
	f.gap.Renumbered = map[string]bool{}
	f.gap.Needed = map[Sorting]sortkey.Dispute{}
	f.gap.WithDoubtful.Needed = map[Sorting]sortkey.Dispute{}
	f.gap.Delivered = map[Sorting]DeliveredOrder{}
	f.orphans.partitions = map[topicPartition]*partitionOrphans{}

	var err error
	f.notResent, err = f.findNotResent()
	if err != nil {
		return Gap{}, err
	}
	if err := c.join(stepJoin, f.matchGroup); err != nil {
		return Gap{}, err
	}
	if f.absentRows > 0 || o.ObserveOrder {
		if err := f.byKey.EachShard(c.progress(stepOrder), f.classifyShard); err != nil {
			return Gap{}, err
		}
	}
	f.gap.Orphans = f.orphans.result()
	return f.gap, nil
}

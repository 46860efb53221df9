package compare

import (
	"iter"
	"time"

	"github.com/outboxd/outboxd/internal/evidence"
)

// Event is an event that should be in a topic.
type Event struct {
	Topic string
	ID    []byte
	Key   []byte // nil: a null key
	Value []byte // nil: a tombstone
	// NeedsSchema means that Value is a payload, which each record encodes with the schema that it names.
	NeedsSchema bool
	Subject     string // of that schema; it decides in which context of the registry the id is looked up
	// PartitionHash modulo the partition count is the record's partition; -1: unknown.
	PartitionHash int64
	// At is the row's commit time if HasCommitTime is set, and otherwise its creation time. It is zero if unknown.
	At            time.Time
	HasCommitTime bool
	// Timestamp is a lower bound on the record's timestamp. It is zero if unknown.
	Timestamp time.Time
	// ColumnTime means that Timestamp comes from a column, so the timestamps of a partition need not rise.
	ColumnTime bool
	// HasInstant means that the row's creation time has a time zone.
	HasInstant bool
	// Rejection says why the row cannot become a record, if that is so.
	Rejection string
	// Erased means that the row's payload is empty. Only FindGap needs it, and only for the rows of a table.
	Erased bool
	// Tx identifies the row's transaction; "": unknown.
	Tx string
	// Position is the log position, the preferred basis for ordering; "": unknown.
	Position string
	// Origin is the row that the event comes from. Its Rank is the row's place in its table's sort order. Unless that
	// is zero, Compare prefers it to the ids as a basis for ordering.
	Origin evidence.Row
}

// Record is a record read from a topic.
type Record struct {
	Topic     string
	Partition int32
	Offset    int64
	ID        []byte
	Key       []byte
	Value     []byte
	SchemaID  int    // that Value names; 0: none
	Position  string // the position header; "": none
	At        time.Time
	// PartitionHash is that of an Event with this key.
	PartitionHash int64
	Replay        bool // written by outboxd replay, so it is neither a duplicate nor out of order
}

// Extent describes the offset range and retention of one partition.
type Extent struct {
	Topic     string
	Partition int32
	Start     int64 // log start offset; above 0, older records were deleted
	End       int64 // offset after the last record read
	Partial   bool  // its older records were not read
	// Scattered means that only some ranges of offsets were read, in any order. If they include the first HeadOffsets,
	// those must have been added in order.
	Scattered bool
	Cleanup   Cleanup
	Open      bool // a transaction is open after End

	// A caller that adds only some of the records that it has read describes them all with these: their number, and as
	// many as it remembers, in order. Those must include the first ones.
	Records   int64
	Sightings iter.Seq[*Sighting]
}

// Cleanup summarizes a topic's cleanup.policy.
type Cleanup int

// The values of Cleanup.
const (
	NotCompacting Cleanup = iota
	Compacting
	CleanupUnknown // the topic's settings could not be read
)

// Kind classifies a finding.
type Kind string

// The kinds. Missing, duplicate, out-of-order and altered events are discrepancies; Undecided may be one.
const (
	Missing    Kind = "missing"      // it has no record, and should have one (evidence.Missing)
	Undecided  Kind = "undecided"    // its delivery is in doubt (evidence.Unknown), or its record's schema is gone
	Duplicate  Kind = "repeated"     // published more than once
	OutOfOrder Kind = "out_of_order" // it follows a later event of its key, and is not just part of a resend
	Altered    Kind = "altered"      // the key or value differs
	Suspect    Kind = "suspect"      // appears out of order, but concurrent transactions could explain it
	Expired    Kind = "expired"      // delivered, and deleted by retention
	Compacted  Kind = "compacted"    // delivered, and superseded by a later event of its key on a compacted topic
	Pending    Kind = "pending"      // not delivered yet
	Parked     Kind = "parked"       // in the dead-letter topic
	Skipped    Kind = "skipped"      // recorded as not published (evidence.Excluded)
	Rejected   Kind = "refused"      // its row cannot become a record; see Event.Rejection
	Extra      Kind = "extra"        // in the topic, with no matching event
)

// Finding reports one event or record and its Kind.
type Finding struct {
	Kind      Kind   `json:"kind"`
	Topic     string `json:"topic"`
	ID        string `json:"id"`
	Partition int32  `json:"partition"` // -1: there is no record
	Offset    int64  `json:"offset"`
	Detail    string `json:"detail,omitempty"`

	Verdict evidence.Verdict `json:"-"` // of a row that has no equal record
}

// Outcome is what became of one row. Its Kind is "" if Kafka has an equal record, and it then locates the first one.
type Outcome struct {
	Row evidence.Row
	Finding
	Replayed bool // that record is a replay, and Kafka has no other
	// Repeats are the other equal records that were read: duplicates, and then replays.
	Repeats []Location
}

// Location says where a record is.
type Location struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Replay    bool   `json:"replay,omitempty"` // outboxd replay wrote it
}

// Report summarizes a comparison.
type Report struct {
	Events  int64          `json:"events"`  // events expected
	Records int64          `json:"records"` // records read
	Matched int64          `json:"matched"` // events with a record
	Counts  map[Kind]int64 `json:"counts"`
	// Order counts the aggregates whose order was checked, by the basis of that order, such as the log position.
	Order    map[string]int64 `json:"order"`
	NoID     int64            `json:"noId"` // records without an id
	CaughtUp bool             `json:"caughtUp"`
	// OpenTransactions names the partitions with an open transaction.
	OpenTransactions []string `json:"openTransactions,omitempty"`
	MissingTopics    []string `json:"missingTopics,omitempty"`
	// NotFound has the requested aggregates that no selected row belongs to.
	NotFound []string `json:"notFound,omitempty"`
	// DeniedDeadLetters is the dead-letter topic, if ACLs prevent reading it.
	DeniedDeadLetters string `json:"unreadDeadLetters,omitempty"`

	PositionError string `json:"positionError,omitempty"` // why the connector cannot resume from its checkpoint

	// PositionProblem is PositionError without the details.
	PositionProblem string `json:"-"`
	// WhyLogNotRead says why the log after the checkpoint could not be read, if it could not.
	WhyLogNotRead string `json:"-"`
	// NeedsRecovery means that `outboxd recover` needs no --since, because the position is lost, the checkpoint
	// records that a part of the log was passed over, or it looks for the missing rows anyway.
	NeedsRecovery bool `json:"-"`
	// MayBeCopy means that a table may have been replaced, so that its missing rows may be those of a copy.
	MayBeCopy bool `json:"-"`
	// MayRecover means that an automatic recovery may repair PositionError.
	MayRecover bool `json:"-"`
	// UndecidedTables counts the undecided findings that are about a table instead of one event. Each stands for any
	// number of its deleted rows.
	UndecidedTables int64 `json:"-"`
	// BrokenTopics describes the topics whose offsets have gone back, if that leaves events missing or undecided.
	BrokenTopics []string `json:"-"`
	// AbsentTopics are those of MissingTopics that should have had an event, and DeletedTopics those that have had one.
	AbsentTopics, DeletedTopics []string `json:"-"`
	// Unlogged means that some rows are known not to have reached the log.
	Unlogged bool `json:"-"`
	// RowlessPending counts the pending events whose rows were not compared, and RowlessUndecided the undecided findings
	// that are about a table or a topic.
	RowlessPending, RowlessUndecided int64 `json:"-"`
	// GrownUnderTraffic names the topics that got more partitions without a pause.
	GrownUnderTraffic []string `json:"-"`
	// AwaitsCensus means that a running instance is about to take a census, which may settle the undecided findings.
	AwaitsCensus bool `json:"-"`
	// Children names the child tables and foreign partitions with unpublished rows. Each is an undecided finding.
	Children []string `json:"-"`
	// NotRunning means that no instance was reading the log.
	NotRunning bool `json:"-"`
	// Uncaptured names the entries of OUTBOXD_TABLES that the checkpoint does not cover yet.
	Uncaptured []string `json:"-"`
	// OldestAbsent is the earliest time of a missing or undecided event. NewestUnverified is the latest time of an
	// event that Unverified counts. Each is zero if unknown.
	OldestAbsent, NewestUnverified time.Time `json:"-"`
	// Unverified counts the events that are undecided because they are older than the ledger. Assumed counts the events
	// that have no record, and count as delivered only if evidence.Assumption holds.
	Unverified, Assumed int64 `json:"-"`
	// BytesDiffer means that the comparison must be repeated without Options.OnlyBytes.
	BytesDiffer bool `json:"-"`

	// Earlier counts the events that were delivered with earlier settings. Elsewhere counts those of them that have no
	// record in today's topics, which are of the kind Expired.
	Earlier, Elsewhere int64 `json:"-"`
	// Offers can give up those events, and the missing ones that purging keeps.
	Offers []evidence.Offer `json:"-"`
	// OtherSettings is the evidence.Mismatch.Found of all tables.
	OtherSettings string `json:"-"`
	// OtherSettingsHold means that those are no outdated ones, and that every row has its record under them all the
	// same, as in a mirror or in a topic that a recovery has filled.
	OtherSettingsHold bool `json:"-"`
	// MovedAt is the result of evidence.Audit.MovedAt.
	MovedAt time.Time `json:"-"`

	// Rewritten counts the matched events whose records, with Options.OtherRelay, are equal only apart from how
	// Debezium rewrites a payload.
	Rewritten int64 `json:"-"`
	// RejectedByStatus divides the findings of the kind Rejected by the status of their rows.
	RejectedByStatus map[evidence.Status]int64 `json:"-"`
}

// Unsettled reports whether a later comparison may find more events delivered.
func (r Report) Unsettled() bool {
	return r.PositionError == "" && (r.Counts[Pending] > 0 || !r.CaughtUp || r.AwaitsCensus)
}

// ReplayHeader identifies a record that `outboxd replay` published. Its value is the replay's start time in RFC 3339.
const ReplayHeader = "outboxd-replay"

// Package verify compares what should be in topics with what is.
//
// One side are events, as the rows of an outbox table ask for them (or as another
// relay published them), the other records of topics. Both may be millions and come in
// any order, so neither is held in memory: each is written, reduced to hashes, into one of
// 256 files in a temporary folder by its topic and id. Each file is then joined on its own. What
// was found of an event goes on into files by topic and key, where the order is
// judged. Memory is that of the largest file by id, about a 256th of all; an aggregate may be larger than that.
//
// No payload is kept: a value is compared by its hash.
package verify

import "time"

// Event is one event that should be in a topic.
type Event struct {
	Topic string
	ID    []byte
	Key   []byte // nil: a null key
	Value []byte // nil: a tombstone
	// Spread is the number whose rest by the count of partitions is the record's partition; -1: not known.
	Spread int64
	// At is when the row was committed, if Exact, or made; zero: not known.
	At    time.Time
	Exact bool
	// Stamp is the timestamp of its record, by which its topic keeps it, or a little before that; zero: not known.
	Stamp time.Time
	// Tx tells the rows of one transaction from others; "": not known.
	Tx string
	// Place is the place in the order; it goes before all else. "": none.
	Place string
}

// Record is one record that is in a topic.
type Record struct {
	Topic     string
	Partition int32
	Offset    int64
	ID        []byte
	Key       []byte
	Value     []byte
	Place     string // as the header position has it; "": none
	At        time.Time
}

// Extent is a partition of a topic, and how far it reaches.
type Extent struct {
	Topic     string
	Partition int32
	Start     int64 // above 0 older records were deleted
	End       int64 // offset after the last record read
	Partial   bool  // its older records were not read
	Cleanup   Cleanup
	Open      bool      // behind what was read a transaction is open
	Kept      time.Time // its settings delete no record with this timestamp or a later one; zero: not known
}

// Kind is what became of an event, or what is wrong with its records.
type Kind string

// The kinds. Missing, Repeated, Disordered and Altered are differences, and Undecided may be one.
const (
	Missing    Kind = "missing"      // in the table, not in the topic, and nothing explains it
	Undecided  Kind = "undecided"    // the same, but for what may explain it and can't be known
	Repeated   Kind = "repeated"     // more than once
	Disordered Kind = "out_of_order" // before an event that was committed earlier, or an earlier one is the last of its key
	Altered    Kind = "altered"      // key or value is another one
	Suspect    Kind = "suspect"      // out of order as far as can be told, but transactions that ran side by side explain it
	Expired    Kind = "expired"      // not in the topic any more: it begins later
	Compacted  Kind = "compacted"    // superseded by a later event of its key on a compacted topic
	Pending    Kind = "pending"      // not delivered yet
	Parked     Kind = "parked"       // in the dead-letter topic
	Skipped    Kind = "skipped"      // left out by decision
	Refused    Kind = "refused"      // the mapping refuses the row
	Extra      Kind = "extra"        // in the topic, and no event asks for it
)

// Example is one event or record that a Kind was found for.
type Example struct {
	Kind      Kind   `json:"kind"`
	Topic     string `json:"topic"`
	ID        string `json:"id"`
	Partition int32  `json:"partition"` // -1: there is no record
	Offset    int64  `json:"offset"`
	Detail    string `json:"detail,omitempty"`
}

// Report is what was found.
type Report struct {
	Events   int64            `json:"events"`  // that should be there
	Records  int64            `json:"records"` // that were read
	Matched  int64            `json:"matched"` // events with a record
	Counts   map[Kind]int64   `json:"counts"`
	Order    map[string]int64 `json:"order"` // by what the order was judged, and of how many aggregates
	NoID     int64            `json:"noId"`  // records without an id
	CaughtUp bool             `json:"caughtUp"`
	Open     []string         `json:"openTransactions,omitempty"` // partitions that end in one
	NoTopic  []string         `json:"missingTopics,omitempty"`
	Unread   string           `json:"unreadDeadLetters,omitempty"` // their topic, if we may not read it: what is parked is not known

	PositionError string `json:"positionError,omitempty"` // why the connector cannot resume from its checkpoint
}

package evidence

import "github.com/outboxd/outboxd/source/database"

// Verdict is a row's status, and the reason for it. A row that an operator has skipped, for example, is Excluded with
// ReasonSkipped. decide gives every verdict.
type Verdict struct {
	Status Status
	Reason Reason // "" if the row is Delivered, unless it is Earlier and was updated
	// AtStart is set for an Excluded row that was omitted by OUTBOXD_START=now or a snapshot filter.
	AtStart bool
	// Assumed is set for a Delivered row whose status rests on Assumption.
	Assumed bool
	// Earlier is set for a Delivered row that went to another cluster or topic than today's, or with another key.
	Earlier bool
	// Elsewhere is the same for a row of any status, and even if retention would have removed its record here too.
	Elsewhere bool
	// GivenUp is set for a Delivered row that has no record, and that an operator has let purging delete.
	GivenUp bool
}

// Assumption is what a Verdict takes for granted if Assumed is set.
const Assumption = "no transaction stayed open for an hour, and no row was given an id or a creation time from that long ago"

// Status says whether a row's event was delivered.
type Status int

// The statuses. The zero value is never a success.
const (
	Unknown   Status = iota
	Delivered        // Kafka has it or had it
	Pending          // the connector is going to publish it
	Parked           // it waits in the dead-letter topic
	Excluded         // an operator decided that it stays unpublished
	Missing          // it is not in Kafka, and nothing is going to publish it
)

// String returns the word by which text for people calls the status.
func (s Status) String() string {
	return [...]string{"unknown", "delivered", "pending", "parked", "excluded", "missing"}[s]
}

// Reason says why a row has its status. The values appear in JSON output and as metric labels.
// Besides those below, the Doubt constants of package source are used as reasons.
type Reason string

// The reasons.
const (
	// ReasonPending means that the row is after the checkpoint, in a partly delivered transaction, or in an unfinished
	// snapshot.
	ReasonPending Reason = "pending"

	ReasonParked     Reason = "parked"     // it is, or may be, in the dead-letter topic
	ReasonSkipped    Reason = "skipped"    // skipped, or dropped while parked
	ReasonLeftOut    Reason = "left_out"   // omitted at the table's start, or older than a change of filter or id
	ReasonGap        Reason = "gap"        // in the table when a part of the log was passed over
	ReasonUnverified Reason = "unverified" // older than the ledger, with no other reason to doubt it

	// ReasonNeverRead means that the connector has never read the row and is not going to, as when it bypassed the log.
	ReasonNeverRead Reason = database.DoubtUnlogged

	// These are given only after a comparison with Kafka, or if the position is not valid.
	ReasonVanished    Reason = "vanished"     // the connector read it, but its topic has no trace of it
	ReasonNoPosition  Reason = "no_position"  // nothing shows whether it is before or after the position
	ReasonLostRecords Reason = "lost_records" // it may have expired, but its topic has lost records since it was read

	// These are the reasons of an Objection.
	ReasonAltered Reason = "altered"          // the row was changed after its insert was published
	ReasonMissing Reason = "missing"          // Kafka should have a record of the row, and has none
	ReasonEarlier Reason = "earlier_settings" // it went to an earlier place, and has no record in today's
)

// Explain says why a row is Excluded, Missing or Unknown, unless the status says it all.
func (v Verdict) Explain() string { return explanations[cause{v.Status, v.Reason}] }

type cause struct {
	status Status
	reason Reason
}

var explanations = map[cause]string{
	{Excluded, ReasonLeftOut}:    "left out at the first start, or older than a change of the row filter or row id",
	{Excluded, ReasonGap}:        "left out by a recovery",
	{Excluded, ReasonUnverified}: "left out by a recovery",
	{Excluded, ReasonMissing}:    "it was missing, and purge --give-up was run for it",
	{Missing, ReasonGap}:         "the connector never read it from the log",
	{Missing, ReasonVanished}:    "it was published, but not to this topic, or the topic has lost it",
	{Missing, ReasonUnverified}:  "it is older than the connector's records, so it may have been left out on purpose",
	{Missing, ReasonNeverRead}:   "the connector has not read it",
	{Unknown, ReasonParked}:      "delivered or parked: the dead-letter topic does not identify it",
	{Unknown, ReasonSkipped}:     "skipped or lost: its id may have been used again",
	{Unknown, ReasonLeftOut}:     "left out or lost: it may be newer than the rows that were left out",
	{Unknown, ReasonGap}:         "expired or lost: the connector may not have read it",
	{Unknown, ReasonUnverified}:  "expired or lost: it is older than the connector's records",
	{Unknown, ReasonNeverRead}:   "expired or lost: some rows of its age never reached the log",
	{Unknown, ReasonLostRecords}: "expired or lost: its topic has lost records",
	{Unknown, ReasonNoPosition}:  "delivered, pending or lost: there is no usable position",
}

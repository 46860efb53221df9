// Package deadletter stores parked events in a Kafka topic and reads them back. It implements
// [parking.Log]. Package parking decides what is parked and released.
//
// Each letter belongs to an entry of the checkpoint, which stands for one aggregate, topic or keyless event. The
// letters of different entries, and of different connectors, may be interleaved.
//
// # Record format
//
// A letter is the record that would have been published, with the same key and value. Its headers are preceded by
// metadata headers whose names start with outboxd-dl-. All letters go to partition 0, in the order of the database log.
//
//   - The event's timestamp moves to a header, because it may be the reason for the rejection.
//     The record's timestamp is the time of writing, which is what topic retention uses.
//   - A value that is too large for one record is split into numbered parts with a checksum.
//   - If the key and headers leave no room for the value, they are prepended to it as JSON and
//     split with it.
//   - An unroutable row is stored as JSON, and routed again when it is released.
//
// The topic has one other kind of record, the [Log.DeletionNote].
package deadletter

// The metadata headers, in the order they are written. The event's own headers follow headerEntry.
const (
	headerPrefix       = "outboxd-dl-"
	headerReason       = headerPrefix + "code"   // sink.Refusal.Reason
	headerDetail       = headerPrefix + "reason" // sink.Refusal.Detail
	headerTable        = headerPrefix + "table"
	headerID           = headerPrefix + "id"
	headerTopic        = headerPrefix + "topic"
	headerPosition     = headerPrefix + "position" // TRANSACTION#ROW
	headerCommitTime   = headerPrefix + "commit-time"
	headerWaitsFor     = headerPrefix + "held-behind" // id of the event that this one waits for
	headerTimestamp    = headerPrefix + "timestamp"   // of the event's record
	headerPartition    = headerPrefix + "partition"   // if the row specifies one
	headerForm         = headerPrefix + "form"        // formRow if the value is an unroutable row
	headerEnvelopeSize = headerPrefix + "head"        // length of the JSON key and headers before the value
	headerPart         = headerPrefix + "part"        // N/M for a split value
	headerSHA256       = headerPrefix + "sha256"      // of the whole of a split value
	headerConnector    = headerPrefix + "name"        // of the connector
	headerEntry        = headerPrefix + "entry"       // ID of the parked entry
)

// headerDeleted is the only header of a deletion note. Its value is the connector's name.
const headerDeleted = headerPrefix + "deleted"

const formRow = "row"

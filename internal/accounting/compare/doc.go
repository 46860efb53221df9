// Package compare compares the events that should be in Kafka with the records that are.
//
// Events come from the rows of an outbox table, or from another relay's topics. Both sides can have millions of entries
// in any order, so the comparison is an external hash join. Entries are partitioned by topic and ID into 256 temporary
// files, and each file is joined in memory. Matched records are then repartitioned by topic and key to check their
// order. A large file is processed in several passes, and a large aggregate is sorted on disk, so memory hardly grows
// with the input.
//
// Keys and values are compared by a hash, in which JSON counts as data and not as text. The exception is a payload that
// is encoded with a registry's schema: its bytes in Kafka cannot be computed until its record has named the schema, so
// the payload waits in an unlinked file.
//
// There are two ways to evaluate a [Comparison]. [Comparison.Compare] reports every discrepancy, for verify.
// [Comparison.FindGap] finds the rows that Kafka lacks, for recover.
//
// These terms recur:
//
//   - An event is the record that a row should have become, and a record is what was found in a topic.
//   - A group is the events and records that have one topic and id.
//   - A shard is the part of a temporary file that one pass processes. It has all the entries of some groups or, where
//     the file is partitioned by key, of some keys.
//   - An absent event has no record. Its same-id record, if any, has its id and belongs to no other event. It may be
//     the event's own, if the row was updated after it had been published.
//   - An extra record, or orphan, has no event.
//   - "Key" alone means a record's key in Kafka, which identifies an aggregate.
//   - A rank is a row's place in the sort order of its table or, for a row of the log, in the log.
//
// Times that are kept as integers are Unix microseconds, and 0 if unknown.
package compare

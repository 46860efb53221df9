// Package compare compares the events that should be in Kafka with the records that are.
//
// Events come from the rows of an outbox table, or from another relay's topics. Both
// sides can have millions of entries in any order, so the comparison is an external
// hash join. Entries are partitioned by topic and ID into 256 temporary files, and
// each file is joined in memory. Matched records are then repartitioned by topic and
// key to check their order. A large file is processed in several passes, and a large
// aggregate is sorted on disk, so memory hardly grows with the input.
//
// Keys and values are compared by hash. Only a payload that needs a schema is written to
// disk, to an unlinked file, because its encoding is unknown until its record is read.
package compare

// Package verify compares the events that should be in Kafka with the records that are.
//
// Events come from the rows of an outbox table, or from another relay's topics. Both
// sides can have millions of entries in any order, so the comparison is an external
// hash join. Entries are partitioned by topic and ID into 256 temporary files, and
// each file is joined in memory. Matched records are then repartitioned by topic and
// key to check their order. Peak memory is about 1/256 of the total, even if a
// single aggregate is larger than that.
//
// Keys and values are compared by hash; payloads are never written to disk.
package verify

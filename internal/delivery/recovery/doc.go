// Package recovery publishes the rows that a connector missed when its position became unusable.
//
// The caller compares the tables, and whatever log is still readable, with Kafka. A [Selector] applies the
// operator's choices to the status that package evidence gives each row, and writes the result to a [Plan]. A [Source]
// then yields the selected rows to an ordinary engine: first those that only the tables have, in snapshot order, and
// then those in the log. Parking, exactly-once delivery and rejections therefore work as they do in run.
//
// Until the last row is delivered, the checkpoint holds an [Intent] instead of a position. No progress needs to survive
// a crash: the next attempt compares again, and Kafka then has a prefix of each aggregate's missing events.
// See docs/development/adr/0018-recovery.md.
package recovery

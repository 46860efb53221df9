// Package snapshot finds the binlog position at which tables start, and reads the rows that they have before it.
//
// An outbox table may already have rows when outboxd begins to follow it, and the binlog will not deliver those.
// OUTBOXD_START says what becomes of them:
//
//	snapshot  they are read from the table and published first
//	now       they are left out, and recorded as such
//	auto      at a first start there must be none; for a table that is added later, see Snapshotter.ChooseStart
//
// A snapshot takes these steps:
//
//  1. A planner chooses the sort key of each table. An aggregate's rows must be published in the order in which they
//     were committed, which a table does not record.
//  2. A boundaryFinder opens a view, and finds its boundary: the binlog position such that the view has exactly the
//     rows that were committed before it.
//  3. [Snapshotter.FirstPosition] returns that position with a cursor, and the engine saves it.
//  4. [Snapshotter.Stream] publishes the rows, and then hands over to the binlog. Package source/snapshot
//     drives the reading, and a viewReader has its SQL.
//
// The view outlives a stream, but not the process. [Snapshotter.EnsureView] resumes from the cursor in a newer view,
// and skips its late rows.
//
// See docs/development/adr/0009-first-snapshot.md.
package snapshot

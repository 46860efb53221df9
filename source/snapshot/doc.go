// Package snapshot publishes the rows that an outbox table already holds, for every database. It runs no queries: each
// source supplies those through a [Reader].
//
// A snapshot belongs to a log position. Rows committed before that position are read from a view, and later rows come
// from the log.
//
//   - [Start] returns a [Stream] that yields the remaining rows and then the log. A goroutine runs the Reader, which
//     adds rows to a [Writer], which hands batches to Stream.Next.
//   - A [Cursor], stored in every position, records which rows remain.
//   - A view ends with its process. After a restart the snapshot continues in a newer view, and skips the [LateRows].
//   - A newer view lacks the rows that were deleted meanwhile, and no log has them. The cursor therefore says how many
//     rows remain. If [Cursor.Recount] finds fewer, the position records that, and is no longer valid.
//
// # Added tables
//
// The snapshot of a table that is added to a running connector may take hours. The tables that the connector already
// had, called the known tables, must go on being published meanwhile. The snapshot has the added tables' rows up to one
// log position, called the boundary. Say that the boundary is 100:
//
//  1. [Merge] interleaves the snapshot with the log of the known tables, which meanwhile advances to 180.
//  2. [CatchUp] reads the log of the added tables from 100 to 180. After that, one position serves all tables.
//
// During both phases, the position is a [Pair].
package snapshot

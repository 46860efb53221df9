// Package stream is the relay's way into PostgreSQL: it holds the lease, and turns the WAL after a position into
// batches of rows. Start here to read the Postgres source.
//
// The engine calls three methods of a [Streamer], in this order:
//
//  1. [Streamer.Acquire] waits for the lease, an advisory lock.
//  2. [Streamer.Begin], only at a first start, creates the publication and the slot, and returns the first position.
//  3. [Streamer.Open] validates the saved position and returns a stream from there. In the usual case that is a
//     walStream, which opener.openLog assembles from a replconn.Stream, a monitor and up to two gates.
//
// # One event
//
// The application inserts a row into an outbox table and commits. The server's walsender decodes that transaction from
// the WAL, and sends the messages Begin, Insert and Commit. A Relation message precedes a table's first row.
//
//  1. The engine calls walStream.Next, which calls [replconn.Stream.Next].
//  2. That runs replconn's receiver. receiver.step reads the socket into a buffer (receiver.read) and splits it into
//     messages (receiver.processMessages). During a backlog a goroutine does this ahead of Next.
//  3. receiver.handleWALData passes each message to [pgoutput.Decoder.Decode]. Decoder.begin starts a source.Tx,
//     Decoder.insert appends a source.Row to the current batch, and Decoder.commit gives the batch the position after
//     the commit.
//  4. receiver.queueDecodedBatches takes the batch from [pgoutput.Decoder.NextBatch], and replconn.Stream.Next returns it.
//  5. If the settings ask for it, the batch now waits in standbyGate.next until the synchronous standbys have the
//     commit, and in visibilityGate.next until other sessions can see it. walStream.Next then returns it to the engine.
//  6. The engine (package pipeline) publishes the row, waits for the sink's acknowledgement, and saves the batch's
//     position in the checkpoint.
//  7. Only then does it call Confirm, which walStream inherits from [replconn.Stream.Confirm]. receiver.sendStatus
//     reports the LSN to the server, which advances the slot and may discard the WAL before it.
//
// A crash before step 6 has ended loses nothing: the slot still has the commit, and the next stream delivers it again.
//
// # What the WAL does not show
//
// The server omits the rows of an unlogged or unpublished table without any sign in the stream. So Open validates the
// position against the catalog, and the monitor repeats that while the stream is open. A position carries the result of
// the latest such check, its validation.
//
// # When the tables change
//
// The rest of the package matters only if the tables differ from those that the position lists. A stream's tables are
// fixed, so it ends with database.ErrReopen when they must change, and the next Open does the work.
//
// Added tables start at a boundary, an LSN of their own: their earlier rows can only come from a snapshot, and their
// later ones come from the WAL. The known tables, which the position already covered, are published meanwhile, and the
// checkpoint holds a snapshot.Pair with a position for each group. See opener.addTables.
//
// Tenants come and go without a change of the settings. An admitter and a tenantWatch notice that during a stream, and
// a tenantUpdater changes the position before the next. A tenant has started once the position lists it. Until then it
// waits, and the roster tells the operator why. A tenant is interrupted if its rows stop reaching the log after it has
// started.
package stream

// Package stream is the relay's way into MySQL and MariaDB: it holds the lease, and turns the binlog after a position
// into batches of rows. Start here to read the MySQL source.
//
// The engine calls three methods of a [Streamer], in this order:
//
//  1. [Streamer.Acquire] waits for the lease, a set of user locks. The sessions for the next steps then log in,
//     while the engine loads the checkpoint.
//  2. [Streamer.Begin], only at a first start, returns the first position.
//  3. [Streamer.Open] validates the saved position and returns a stream from there. In the usual case that is a
//     binlogStream, which Streamer.openLog assembles from a [replconn.Dump], a producer and a monitor.
//
// # One event
//
// The application inserts a row into an outbox table and commits. The server writes that transaction to its binlog, and
// sends its events to outboxd as to a replica: the GTID, a table map, the rows and the commit.
//
//  1. The stream's goroutine loops in producer.consume, and waits in [replconn.Dump.Fill] for bytes from the socket.
//  2. producer.decodeBuffered takes each complete packet from [replconn.Dump.NextPacket], and passes it to
//     [replconn.Dump.Handle], which gives its event to [txn.Decoder.Decode].
//  3. The decoder turns the inserted row into a source.Row, and holds it back, because the binlog also has transactions
//     that end in ROLLBACK. At the commit, it adds the row to a batch, which gets the position after the commit.
//  4. When the buffer has no further packet, or the batch is full, producer.flush takes the batch from
//     [txn.Decoder.NextBatch]. If the settings ask for it, the batch now waits in visibilityGate.pass until other
//     sessions can see the commit.
//  5. producer.send hands the batch to binlogStream.Next, which returns it to the engine. The channel between them has
//     no buffer, so while the engine takes no batch, nothing is read and the server waits.
//  6. The engine (package pipeline) publishes the row, waits for the sink's acknowledgement, and saves the batch's
//     position in the checkpoint.
//  7. It then calls binlogStream.Confirm. The server is not told, because it keeps no state for its readers. The
//     monitor only measures how long the binlog after that position will be kept.
//
// A crash before step 6 has ended loses nothing: the next stream asks for the binlog from the saved position, and
// delivers the row again. But the server purges its binlog regardless of the checkpoint, so Open fails with a fault if
// that position is gone.
//
// # When the tables change
//
// The rest of the package matters only if the tables differ from those that the position lists. A stream ends with
// database.ErrReopen when that needs more than a change in its decoder, and the next Open does the work.
//
// A tableAdder starts added tables at a position of their own, while the known tables go on being published. A
// tenantWatch follows the tenants that come and go during a stream. captureSource tells the engine which tables are not
// safe to write to yet.
package stream

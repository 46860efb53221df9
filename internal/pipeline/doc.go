// Package pipeline is the engine. It moves rows from a source to a sink, and acknowledged positions back to the
// checkpoint store and the source.
//
//	reader:   Next -> Route -> validate -> track -> Publish
//	                                         |         | acknowledgement
//	                                      tracker <----+
//	                                         | settled prefix
//	session:           Confirm <- Save <-----+
//
// # The path of a batch
//
// Start at reader.forward, which has the first four steps.
//
//  1. reader.read takes the next batch from the stream.
//  2. batch.route turns its rows into messages, with [Config.Route], which is a transform.Router.
//  3. rejectionHandler.firstException validates each message. Normally it finds nothing.
//  4. publisher.publish gets the batch a ticket in the tracker, and hands it to the sink. It does not wait for the
//     result, so many batches are in flight. It does wait while too many rows are unacknowledged or unsaved, which is
//     the back-pressure.
//  5. The sink acknowledges the batches in any order, and tracker.settle extends the settled prefix: the batches before
//     the oldest one that is not acknowledged. The settled position is where that prefix ends.
//  6. session.loop calls saver.startIfDue, which saves that position in the background.
//  7. saver.handleResult confirms the saved position to the stream.
//
// With exactly-once delivery the sink's Commit replaces the save, and makes events and checkpoint visible together.
//
// A batch can leave this path in two ways. A row that cannot be sent with its neighbors is an exception, which the
// rejectionHandler publishes alone, skips, parks or stops at. Consecutive parked rows are sent together, as a
// letterRun. And Route does no I/O, so if it lacks a schema, the reader publishes the earlier transactions, waits in
// schemaWaiter.await and routes the rest again.
//
// # Around that path
//
// [Engine.Run] runs the supervisor, which owns the lease, the sink and the checkpointer, and makes every decision to
// retry, hold or exit (supervisor.runAttempt). Each attempt opens a stream (supervisor.openStream) and runs a session
// on it. The session's loop runs on the supervisor's goroutine and starts three others: the reader, one save at a time,
// and the watcher for missing topics in package parking. The inspector has a goroutine too, which reads the checkpoint
// while the engine is a standby or paused. So has each lease's leaseWatch, which ends the attempt if this instance
// cannot reach Kafka and a standby can, or if a command borrows the lease. A step that can take long calls
// statusBoard.waitFor, so that the status and the log can say what the engine is waiting for.
//
// Other goroutines reach the engine only through the commandQueue, the statusBoard and the registry of parked entries.
// Background workers follow it through a [Feed].
//
// # Terms
//
//   - A cursor is an exact point in the stream: a position, plus the first rows of the next transaction if those are
//     delivered. It has nothing to do with the cursor of a snapshot.
//   - A control command is an operator's pause, resume or skip. An operation is a release or drop of parked events.
//   - A drain follows a stop or a control command: reading ends, and the batches in flight get time to settle.
//   - A refusal ([sink.Refusal]) is the error with which Route or the sink rejects an event.
//
// # Invariants
//
// The code cites them by number.
//
//   - I1: A position is saved only when every row up to it is durable at the sink, or durably parked.
//   - I2: A position is confirmed to the source only after it is saved. This includes idle progress, which is a batch
//     without rows that carries the end of the log. It is saved at most once per checkpoint interval, or immediately if
//     the server requests a reply.
//   - I3: A position lies between two transactions, or between two rows of a snapshot. With exactly-once delivery, or
//     at a stop, the saved cursor may add a row ordinal inside one named transaction. Progress never advances on BEGIN,
//     on a GTID event, on a timer, or inside a multi-row event.
//   - I4: A new stream is opened only when no batch of the previous one is in flight. The engine settles, saves and
//     reopens at the settled position, so a reconnect causes no duplicates. If the batches cannot settle, the sink is
//     closed first.
//   - I5: Nothing is skipped silently. An unroutable or rejected row stops the stream, is parked, or is skipped on
//     request and logged. An undecodable log record is an error, and every default branch over event kinds decides
//     explicitly. Whatever can be validated in advance (size, topic name, key, mapping) is validated before any later
//     row reaches the sink.
//   - I6: Save is atomic. An unreadable or foreign checkpoint is an error, never a first start, and no fallback means
//     "start from now". A first start saves its intent, a checkpoint without a position, before it creates anything on
//     the server. A crash in between can then be distinguished from a lost checkpoint.
//   - I7: Shutdown stops reading, settles, saves, confirms and closes, in that order, each step with a time limit.
//   - I8: Readiness depends on bytes read and acknowledgements received, not on the process being alive. Ready also
//     means that every table is captured: the saved position covers the table, so every row that commits later is read
//     from the log.
//   - I9: A session acquires the lease, opens the sink (exactly-once only; this fences the previous producer and ends
//     its transaction), loads the checkpoint and opens the stream, in that order. Without the lease nothing is read,
//     sent, retried or saved, but responses to requests already sent still count. The next session reacquires the lease
//     and reloads the checkpoint. If that is this instance's own last save, no other instance was active: the sink
//     finishes its batches and there are no duplicates. Otherwise those batches are abandoned.
//   - I10: No session in the source database blocks the application while it waits for outboxd itself: for another of
//     its sessions, for Kafka, or for an operator. A transaction that stays open between reads is guarded, and ends if
//     it goes unread for two seconds while another session waits for it (package lockguard). Only one that is being
//     read may keep a table locked for longer.
package pipeline

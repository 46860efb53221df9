// Package pipeline moves rows from a source to a sink, and acknowledged positions back to the
// checkpoint store and the source.
//
//	reader:   Next -> Route -> validate -> track -> Publish
//	                                         |         | acknowledgement
//	                                      tracker <----+
//	                                         | settled prefix
//	session:           Confirm <- Save <-----+
//
// Start reading at reader.forward, which is the normal path of a batch. With exactly-once
// delivery the sink's Commit replaces Save, and makes events and checkpoint visible together.
//
// Route does no I/O. If it lacks a schema, the reader publishes the earlier transactions, waits in
// schemaWaiter.await and routes the rest again. To the source this is ordinary back-pressure.
//
// # Terms
//
//   - A position is a place in the database's log from which reading can resume. It is saved in the checkpoint.
//   - A batch is in flight from when it is handed to the sink until the sink reports its result.
//   - A batch settles when the sink acknowledges it. The settled prefix is the batches before the
//     oldest one that has not settled, and the settled position is where that prefix ends.
//   - The lease is a lock in the source database. Only the instance that holds it publishes.
//   - A held engine has stopped at an error that needs an operator, but keeps running (hold.go).
//   - A rejected event may be parked: written to the dead-letter topic as a letter, to be released
//     or dropped later (package parking).
//   - The ledger lists the rows that were not published, and the tally counts those that were
//     read. Both are saved in the checkpoint (package evidence).
//
// # Goroutines
//
// [Engine.Run] runs the supervisor, which owns the lease, the sink and the checkpointer, and
// makes every decision to retry, hold or exit. Each attempt is a session: the lifetime of one
// stream. The session's loop runs on the supervisor's goroutine and starts three others: the
// reader, one save at a time, and the watcher for missing topics in package parking. Other
// goroutines reach the engine only through the commandQueue, the statusBoard and the registry of
// parked entries. Background workers follow it through a [Feed]. The inspector has a goroutine
// too, which reads the checkpoint while the engine is a standby or paused.
//
// # Invariants
//
// The code cites them by number.
//
//   - I1: A position is saved only when every row up to it is durable at the sink, or durably parked.
//   - I2: A position is confirmed to the source only after it is saved. This includes idle
//     progress, which is a batch without rows that carries the end of the log. It is saved at most
//     once per checkpoint interval, or immediately if the server requests a reply.
//   - I3: A position is a commit boundary, a snapshot boundary, or a row ordinal inside one named
//     transaction (with exactly-once delivery, or at a stop). Progress never advances on BEGIN, on
//     a GTID event, on a timer, or inside a multi-row event.
//   - I4: A new stream is opened only when no batch of the previous one is in flight. The engine
//     settles, saves and reopens at the settled position, so a reconnect causes no duplicates.
//     If the batches cannot settle, the sink is closed first.
//   - I5: Nothing is skipped silently. An unroutable or rejected row stops the stream, is parked,
//     or is skipped on request and logged. An undecodable log record is an error, and every
//     default branch over event kinds counts the event and decides explicitly. Whatever can be
//     validated in advance (size, topic name, key, mapping) is validated before any later row
//     reaches the sink.
//   - I6: Save is atomic. An unreadable or foreign checkpoint is an error, never a first start, and
//     no fallback means "start from now". A first start saves its intent, a checkpoint without a
//     position, before it creates anything on the server. A crash in between can then be
//     distinguished from a lost checkpoint.
//   - I7: Shutdown stops reading, settles, saves, confirms and closes, in that order, each step
//     with a time limit.
//   - I8: Readiness depends on bytes read and acknowledgements received, not on the process being alive.
//     Ready also means that every table is captured: the saved position covers the table, so every row
//     that commits later is read from the log.
//   - I9: A session acquires the lease, opens the sink (exactly-once only; this fences the previous
//     producer and ends its transaction), loads the checkpoint and opens the stream, in that order.
//     Without the lease nothing is read, sent, retried or saved, but responses to requests already
//     sent still count. The next session reacquires the lease and reloads the checkpoint. If that is
//     this instance's own last save, no other instance was active: the sink finishes its batches
//     and there are no duplicates. Otherwise those batches are abandoned.
//   - I10: No session in the source database blocks the application while it waits for outboxd itself:
//     for another of its sessions, for Kafka, or for an operator. A transaction that stays open between
//     reads is guarded, and ends if it goes unread for two seconds while another session waits for it
//     (package lockguard). Only one that is being read may keep a table locked for longer.
package pipeline

// Package rows reads outbox rows outside the stream, for commands such as verify, replay, recover and purge. Nothing
// here disturbs the instance that publishes.
//
// To find out which rows are delivered, a command takes three steps:
//
//  1. [Reader.List] reads rows from the tables.
//  2. [Reader.LogEnd] returns a point of the binlog that follows all those rows.
//  3. Unless the checkpoint has passed that point ([Reader.HasPassed]), [Reader.ScanLog] reads the binlog between the
//     two. The rows that it finds are pending.
//
// All three steps must reach the same server, because another might not have the listed rows yet.
package rows

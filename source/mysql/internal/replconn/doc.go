// Package replconn reads the binlog over a replication connection, and feeds it to a [txn.Decoder], which does no I/O
// itself.
//
// A [Dump] is one request for the binlog, together with its decoder. It splits what the server sends into packets,
// joins those of a large event, and passes each event to the decoder. An error that needs an operator becomes a fault;
// any other is retried.
//
// A [Reader] opens dumps, and answers their decoders' lookups, such as that of a table's columns. There are two kinds:
//
//   - The stream's dump is endless, and its rows are published. Package stream drives it packet by packet, because it
//     also decides when to report a position. See [Reader.OpenStream].
//   - An auxiliary dump runs beside it, and ends at the end of the binlog at the latest. Snapshots, validation and the
//     commands read a range in this way. See [Reader.ForEachTransaction].
//
// A search that needs no rows uses a [client.Scanner] instead, which has no decoder and skips events after their
// header.
package replconn

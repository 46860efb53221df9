// Package binlog parses the binary log format of MySQL and MariaDB. It does no I/O and keeps no state between events,
// apart from reusable buffers. Package txn decides what the events mean.
//
// A row is decoded in four steps:
//
//  1. [Event.Parse] splits an event into its header and body, and verifies its checksum.
//  2. [ParseTableMap] parses the table map, the event that describes a table before its rows.
//  3. [TableMap.Resolve] or [TableMap.ResolveWith] makes a [Layout] of that, with a [Column] for each column.
//  4. [Column.AppendValue] converts each value of a rows event to text.
//
// That text is what the server prints for the value, in UTF-8 and UTC, and is appended directly to the caller's buffer.
// No input may cause a panic or an allocation that the data does not justify.
//
// Paths such as sql/field.cc refer to the servers' sources.
package binlog

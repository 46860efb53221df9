// Package lookup finds the records of the rows that are about to be purged or marked, and compares the two by the rules of
// verify. Its [RowComparer] returns what Kafka shows about each row. Package evidence decides what follows from that.
//
// The topics may hold a week of records, and the rows of one call a few seconds of them. But rows come of age in about
// the order of their records, so the comparer follows each partition as a slow consumer would. Say that a partition has
// row 1's record at offset 1, and so on, in batches of 100:
//
//	rows       what the call does
//	1 to 20    It finds offset 1 by the rows' creation times. The broker sends 1 to 100, and all are remembered.
//	21 to 40   It finds them in the memory, and fetches nothing.
//	41 to 60   Row 50 was updated, so its record differs. It also looks for a replay among the newest records.
//	91 to 110  It finds ten in the memory, and reads on from offset 101.
//	111        The record is lost. It looks further and further from the row's time, and at last in the whole topic.
//	111        A later sweep asks again. It remembers the result, and reads only the newest records.
//
// A time only suggests where a record is. So the search for a row ends without its record only if the row is kept
// anyway, if Kafka may have removed the record, or if the whole topic has been read.
//
// One call is a rowSearch, which reads the rows and decides where to look. A recordSearch does the looking, and a
// recordMemory carries what it has read to the next call. All of it is in memory, a part of the rows at a time, so
// neither a read-only container nor a full disk stops it. While all records have the bytes of their rows, as in a
// healthy backlog, findEqual spares the comparison.
//
// collect.Collector.FindRecords also widens a search, but neither can replace the other. That one serves a single
// command: it reads generous ranges, so that it sees duplicates and their order too, and asks the tally where a snapshot
// has put a row. This one runs every few seconds, and may fetch little more than the rows' own records.
package lookup

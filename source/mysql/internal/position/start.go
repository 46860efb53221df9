package position

import (
	"math"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// Start says how to request the transactions after a position.
type Start struct {
	client.DumpRequest
	At Position
	// VerifyLast means that the dump repeats the last transaction before At. The decoder skips that transaction if its
	// commit time matches At's. Otherwise the server has another history, and the decoder stops.
	VerifyLast bool
}

// StartExactly requests what follows at, without repeating anything.
func StartExactly(at Position) Start {
	request := client.DumpRequest{ByGTID: at.ByGTID, GTIDs: at.GTIDs, File: at.File, Offset: at.Offset}
	return Start{At: at, DumpRequest: request}
}

// StartAtGTIDs requests the transactions that are not in at's GTIDs.
func StartAtGTIDs(at Position) Start {
	return Start{At: at, DumpRequest: client.DumpRequest{ByGTID: true, GTIDs: at.GTIDs}}
}

// StartAtOffset requests what follows at by file and offset. It starts earlier to verify the last transaction,
// or to reread an undecided XA transaction.
func StartAtOffset(at Position) Start {
	const maxDumpOffset = math.MaxUint32 // the dump command has 32 bits for it
	start := Start{At: at, DumpRequest: client.DumpRequest{File: at.File, Offset: at.Offset}}

	if 0 < at.LastOffset && at.LastOffset <= maxDumpOffset && !at.LastCommit.IsZero() {
		start.Offset = at.LastOffset
		start.VerifyLast = true
	}
	if at.NeedsXAPrepare() { // the rows of a prepared XA transaction precede at, but its commit is still to come
		start.File = at.XAFile
		start.Offset = at.XAOffset
	}
	if start.Offset > maxDumpOffset { // the decoder then skips forward from the start of the file
		start.Offset = binlog.FirstOffset
	}
	return start
}

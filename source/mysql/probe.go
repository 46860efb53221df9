package mysql

import (
	"context"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

// probe runs the checks that a stream makes on its first events: that the position is a transaction
// boundary, and that the server was not reset since. It decodes no rows.
//
// A position remembers the last transaction before it. If from.VerifyLast is set, the dump reads that transaction again
// and compares its commit time, which reveals a reset.
func (v *validator) probe(ctx context.Context, from position.Start) error {
	if from.ByGTID {
		if !from.VerifyLast { // a GTID set is always a boundary, and there is no transaction to compare
			return nil
		}
		if v.hasLastAtItsOffset(ctx, from.At) {
			return nil
		}
	}
	_, err := v.Reader.VerifyStart(ctx, from) // a position is accepted unless a check fails, even if none could be made
	return err
}

// hasLastAtItsOffset is a shortcut for verifying a position with MySQL's GTIDs. It looks for the position's last
// transaction at the file and offset where the stream read it. A false result proves nothing, and the caller then
// dumps by GTID. That makes the server read the file from its start, up to a gigabyte, which is too slow as a rule:
// continuous purging validates a position every few seconds.
func (v *validator) hasLastAtItsOffset(ctx context.Context, at position.Position) bool {
	uuid := v.Client.Server.UUID
	writtenHere := at.UsesMySQLGTIDs() && strings.HasPrefix(at.LastGTID, uuid+":")
	if !writtenHere { // the offset may refer to another server's files
		return false
	}

	// This is the same position without its GTIDs.
	from := position.StartAtOffset(position.Position{
		ServerUUID: uuid,
		File:       at.File,
		Offset:     at.Offset,
		LastOffset: at.LastOffset,
		LastCommit: at.LastCommit,
	})
	if !from.VerifyLast { // StartAtOffset sets it only if LastOffset and LastCommit are usable
		return false
	}
	verified, err := v.Reader.VerifyStart(ctx, from)
	return verified && err == nil
}

// VerifyStart dumps the binlog until the start has passed the decoder's checks. It returns false without an error if
// the checks could not be made, because the binlog ends first or the user may not read it.
func (r binlogReader) VerifyStart(ctx context.Context, from position.Start) (verified bool, _ error) {
	// This reader logs no warnings, and has no tables whose rows it would decode.
	quiet := r.auxiliary().ForTables(nil)
	d, err := quiet.newDump(ctx, from, nil) // nil: no callback for progress
	if err != nil {
		return false, err
	}
	request := from.DumpRequest
	request.Auxiliary = true // it can run beside the stream, and ends at the end of the binlog instead of waiting
	err = d.Open(ctx, r.Client, request)
	if fault.Is(err, fault.CodeGrantMissing) {
		// `outboxd verify` may run with SELECT alone. The commands that need the privilege report it themselves.
		return false, nil
	}
	if err != nil {
		return false, err
	}
	err = d.readUntil(ctx, func(p txn.Progress) bool { return p.StartVerified })
	return d.Decoder.Progress().StartVerified, err
}

package replconn

import (
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
)

// unsendableCause completes "the server cannot send a transaction".
const unsendableCause = "because a row in one of the publication's tables has more than 1 GB as text, or has text that cannot be converted to UTF-8"

// isUnsendableRow reports whether the server has failed to encode a row. It then fails on that row at every attempt,
// whatever has happened to the table or the publication since. The error's text may quote the row.
func isUnsendableRow(err *pgconn.PgError) bool {
	switch err.Code {
	case "22021", "22P05": // character_not_in_repertoire, untranslatable_character
		return true
	case "54000": // program_limit_exceeded, if it is from the server's string buffer
		return err.File == "stringinfo.c"
	case "XX000": // internal_error
		return strings.HasPrefix(err.Message, "invalid memory alloc request size")
	}
	return false
}

// explainUnsendableRow returns the fault for an isUnsendableRow error in the open transaction.
func (r *receiver) explainUnsendableRow(err *pgconn.PgError) error {
	if !r.skippable { // a snapshot or an addition of tables is in progress
		return unsendableRowFault(err)
	}
	// The server sends the transactions whose commit record begins at or after the LSN that a stream asks for, so a
	// position one byte later skips exactly this one.
	commit := r.decoder.CommitLSN()
	skippable := &source.SkippableError{
		ID:     commit.String(),
		Reason: "unsendable_row",
		Behind: r.decoder.Position(commit + 1),
	}
	fix := "If the outbox keeps its rows, run `outboxd recover`. " +
		"Otherwise, to give up only this transaction's events, if it has any, run `" + cmdline.SkipCommand(skippable.ID) + "`."
	return fault.Position(fault.CodePositionLost, fix, skippable,
		"the server cannot send a transaction, %s (SQLSTATE %s)", unsendableCause, err.Code)
}

// unsendableRowFault returns the fault for an isUnsendableRow error where the transaction cannot be skipped.
func unsendableRowFault(err *pgconn.PgError) error {
	const fix = "To publish the remaining events from the table, run `outboxd recover`."
	return fault.Position(fault.CodePositionLost, fix, nil,
		"the server cannot send a transaction, %s (SQLSTATE %s)", unsendableCause, err.Code)
}

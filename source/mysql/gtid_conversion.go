package mysql

import (
	"context"
	"errors"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// This file converts a position from a binlog file and offset to GTIDs, for `outboxd checkpoint set --to current`.
//
// A position keeps the format that it got at the connector's first start. If GTIDs are enabled later, it is still a
// file and offset, which a failover can invalidate. The conversion is left to the operator, because it has a price:
// with a GTID position, outboxd stops if gtid_mode is turned off again.

// CanConvertToGTIDs reports whether at is a file and offset although a first start would now use GTIDs.
func (s *outboxTables) CanConvertToGTIDs(at position.Position) bool {
	wouldUseGTIDs := s.client.Server.GTIDMode && !s.forceFile
	return wouldUseGTIDs && !at.ByGTID
}

func fileCheckpointWarning() preflight.Result {
	const fix = "To convert it without skipping or repeating an event, stop every instance and run `outboxd checkpoint set --to current`."
	return preflight.Result{
		Status: preflight.Warn,
		ID:     gtidCheck,
		Found:  "GTIDs are on, but the checkpoint is still a file and offset, which a failover can invalidate",
		Fix:    []string{fix},
	}
}

// locateCurrent returns the stored position, converted to GTIDs if possible. It is the same point in the binlog.
func (l *locator) locateCurrent(ctx context.Context, q *client.Session, stored source.Position) (source.Position, error) {
	if stored == "" {
		return "", fault.Config(fault.CodeConfig, "Check OUTBOXD_NAME and OUTBOXD_CHECKPOINT.", nil,
			"there is no current position, because no checkpoint has one")
	}
	start, err := l.Validator.ValidateAndProbe(ctx, stored)
	if err != nil {
		return stored, err
	}
	if !l.Tables.CanConvertToGTIDs(start.At) {
		return stored, nil
	}

	const tryLater = "Nothing was changed. " +
		"Start outboxd, let it catch up, stop it, and run `outboxd checkpoint set --to current`."
	switch {
	case start.At.Snapshot != nil:
		return "", fault.Config(fault.CodeWrongState, tryLater, nil, "the initial snapshot is in progress")
	case hasUndecidedXA(start.At):
		const fix = "Commit or roll back the transactions that XA RECOVER lists. " + tryLater
		return "", fault.Config(fault.CodeWrongState, fix, nil, "an XA transaction with outbox rows is undecided")
	}

	at, err := position.WithGTIDs(ctx, l.Client, q, start.At)
	if errors.Is(err, position.ErrAnonymous) {
		return "", fault.Config(fault.CodeWrongState, tryLater, nil,
			"transactions without a GTID follow the checkpoint")
	}
	if err != nil {
		return "", err
	}
	_, err = l.Validator.ValidateAndProbe(ctx, at.Encode()) // the server must accept the converted position too
	return at.Encode(), err
}

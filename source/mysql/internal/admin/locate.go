package admin

import (
	"context"
	"errors"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Locator finds the position that `outboxd checkpoint set` stores.
type Locator struct{ Parts }

// Locate converts text, which an operator has typed, into a valid position that can replace stored, the checkpoint's
// position.
func (l *Locator) Locate(ctx context.Context, text string, stored source.Position) (source.Position, error) {
	// A pair is accepted as it is typed, and only another pair may replace it.
	if _, adding := snapshot.ParsePair(source.Position(text)); adding {
		return source.Position(text), l.Validator.ValidateCheckpoint(ctx, source.Position(text))
	}
	if _, adding := snapshot.ParsePair(stored); adding {
		const fix = "Wait until they are added, or remove the new tables from OUTBOXD_TABLES and start outboxd once."
		return "", fault.Config(fault.CodeStartChoice, fix, nil,
			"new tables are being added, and that position would skip their remaining rows")
	}

	q, err := l.Client.Refresh(ctx)
	if err != nil {
		return "", err
	}
	defer q.Disconnect()
	if err := q.RequireLogged(ctx, l.Tables.Named...); err != nil {
		return "", err
	}
	if strings.TrimSpace(text) == "current" {
		return l.locateCurrent(ctx, q, stored)
	}
	// The new position must cover every tenant.
	if err := l.Inspector.RequireUsableTenants(ctx); err != nil {
		return "", err
	}

	at, err := l.Tables.Locator().Resolve(ctx, q, strings.TrimSpace(text))
	if errors.Is(err, position.ErrUnrecognized) {
		const fix = "Use the encoded position that `outboxd checkpoint show` prints, a GTID set (MySQL with GTIDs), FILE:OFFSET (MySQL without GTIDs, MariaDB), oldest, or current."
		return "", fault.Config(fault.CodeConfig, fix, err, "%q is not a position", text)
	}
	if err != nil {
		return "", err
	}

	if mysnapshot.IsUnfinished(stored) && at.Snapshot == nil {
		return "", fault.New(fault.CodeStartChoice, fault.ExitConfig, nil,
			"the initial snapshot is in progress, and that position would skip its remaining rows",
			fault.Do("Wait for the snapshot to finish."),
			fault.Run("Or, to skip its remaining rows, first run:", "outboxd checkpoint delete"))
	}
	validator := position.Validator{Client: l.Client}
	if _, err := validator.Validate(ctx, q, at); err != nil {
		return "", err
	}
	return at.Encode(), nil
}

// locateCurrent returns the stored position, converted to GTIDs if possible. It is the same point in the binlog.
//
// A position keeps the format that it got at the connector's first start. If GTIDs are enabled later, it is still a
// file and offset, which a failover can invalidate. The conversion is left to the operator, because it has a price:
// with a GTID position, outboxd stops if gtid_mode is turned off again.
func (l *Locator) locateCurrent(ctx context.Context, q *client.Session, stored source.Position) (source.Position, error) {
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

	tryLater := fault.Join(
		fault.Risk("Nothing was changed."),
		fault.Run("Start outboxd, let it catch up, stop it, and run:", "outboxd checkpoint set --to current"))
	switch {
	case start.At.Snapshot != nil:
		return "", fault.New(fault.CodeWrongState, fault.ExitConfig, nil, "the initial snapshot is in progress", tryLater)
	case start.At.NeedsXAPrepare():
		return "", fault.New(fault.CodeWrongState, fault.ExitConfig, nil, "an XA transaction with outbox rows is undecided",
			fault.Do("Commit or roll back the transactions that XA RECOVER lists."), tryLater)
	}

	at, err := position.WithGTIDs(ctx, l.Client, q, start.At)
	if errors.Is(err, position.ErrAnonymous) {
		return "", fault.New(fault.CodeWrongState, fault.ExitConfig, nil, "transactions without a GTID follow the checkpoint", tryLater)
	}
	if err != nil {
		return "", err
	}
	_, err = l.Validator.ValidateAndProbe(ctx, at.Encode()) // the server must accept the converted position too
	return at.Encode(), err
}

package mysql

import (
	"context"
	"errors"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// locator finds the position that `outboxd checkpoint set` stores.
type locator struct {
	Client    *client.Client
	Tables    *outboxTables
	Require   *checker
	Validator *validator
}

// Setup only checks the server, so it always returns false: nothing was created.
func (c *preflightChecker) Setup(ctx context.Context) (bool, error) {
	q, err := c.Client.Connect(ctx)
	if err != nil {
		return false, err
	}
	defer q.Disconnect()
	if err := c.Require.Basics(ctx, q); err != nil {
		return false, err
	}
	return false, q.RequireLogged(ctx, c.Tables.Named...)
}

// Locate converts text, which an operator has typed, into a valid position that can
// replace stored, the checkpoint's position.
func (l *locator) Locate(ctx context.Context, text string, stored source.Position) (source.Position, error) {
	// While tables are being added, the position is a pair: one part for the old tables and one for the new. A pair is
	// accepted as it is typed, and only another pair may replace it.
	if _, adding := snapshot.ParsePair(source.Position(text)); adding {
		return source.Position(text), l.Validator.ValidateCheckpoint(ctx, source.Position(text))
	}
	if _, adding := snapshot.ParsePair(stored); adding {
		const fix = "wait until they are added, or remove the new tables from OUTBOXD_TABLES and start outboxd once"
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
	// The new position must cover every table that matches a pattern in OUTBOXD_TABLES.
	if err := l.Require.UsableTenants(ctx); err != nil {
		return "", err
	}

	at, err := l.Tables.Locator().Resolve(ctx, q, strings.TrimSpace(text))
	if errors.Is(err, position.ErrUnrecognized) {
		const fix = "use the encoded position that `outboxd checkpoint show` prints, a GTID set (MySQL with GTIDs), FILE:OFFSET (MySQL without GTIDs, MariaDB), oldest, or current"
		return "", fault.Config(fault.CodeConfig, fix, err, "%q is not a position", text)
	}
	if err != nil {
		return "", err
	}

	if hasUnfinishedSnapshot(stored) && at.Snapshot == nil {
		const fix = "wait for the snapshot to finish, or run `outboxd checkpoint delete` first to skip its remaining rows"
		return "", fault.Config(fault.CodeStartChoice, fix, nil,
			"the initial snapshot is in progress, and that position would skip its remaining rows")
	}
	validator := position.Validator{Client: l.Client}
	if _, err := validator.Validate(ctx, q, at); err != nil {
		return "", err
	}
	return at.Encode(), nil
}

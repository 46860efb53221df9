package mysql

import (
	"context"
	"errors"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// admin is the part of a Source that serves the operator: it checks the server, finds the positions to which a
// checkpoint can be moved, and opens maintenance sessions.
type admin struct {
	*shared
	streamer *streamer // validates positions
}

// setup implements Source.Setup. It only checks the server, so it always returns false: nothing was created.
func (a *admin) setup(ctx context.Context) (bool, error) {
	q, err := a.client.Connect(ctx)
	if err != nil {
		return false, err
	}
	defer q.Disconnect()
	if err := a.checker().requireAll(ctx, q); err != nil {
		return false, err
	}
	return false, q.RequireLogged(ctx, a.named...)
}

// locate implements Source.Locate. It converts text, which an operator has typed, into a valid position that can
// replace stored, the checkpoint's position.
func (a *admin) locate(ctx context.Context, text string, stored source.Position) (source.Position, error) {
	// While tables are being added, the position is a pair: one part for the old tables and one for the new. A pair is
	// accepted as it is typed, and only another pair may replace it.
	if _, adding := snapshot.ParsePair(source.Position(text)); adding {
		return source.Position(text), a.streamer.validateCheckpoint(ctx, source.Position(text))
	}
	if _, adding := snapshot.ParsePair(stored); adding {
		const fix = "wait until they are added, or remove the new tables from OUTBOXD_TABLES and start outboxd once"
		return "", fault.Config(fault.CodeStartChoice, fix, nil,
			"new tables are being added, and that position would skip their remaining rows")
	}

	q, err := a.client.Refresh(ctx)
	if err != nil {
		return "", err
	}
	defer q.Disconnect()
	if err := q.RequireLogged(ctx, a.named...); err != nil {
		return "", err
	}
	if strings.TrimSpace(text) == "current" {
		return a.locateCurrent(ctx, q, stored)
	}
	// The new position must cover every table that matches a pattern in OUTBOXD_TABLES.
	if err := a.requireUsableTenants(ctx); err != nil {
		return "", err
	}

	at, err := a.locator.Resolve(ctx, q, strings.TrimSpace(text))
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
	validator := position.Validator{Client: a.client}
	if _, err := validator.Validate(ctx, q, at); err != nil {
		return "", err
	}
	return at.Encode(), nil
}

package command

import (
	"context"
	"errors"
	"net/url"
	"strings"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// ValidatePosition returns the error that a start from the saved position would get. If db is nil, it checks nothing.
//
// A running instance may have saved a later position since the checkpoint was loaded. That one is then validated
// instead, because the server is free to discard the log at the earlier one.
func ValidatePosition(ctx context.Context, store checkpoint.Store, db database.Positions, saved source.Position) error {
	if db == nil {
		return nil
	}
	const attempts = 2
	var err error
	for range attempts {
		if err = db.ValidatePosition(ctx, saved); err == nil {
			return nil
		}
		latest, loadErr := LoadCommitted(ctx, store)
		if errors.Is(loadErr, checkpoint.ErrOpen) { // a later position is being saved
			break
		}
		if loadErr != nil || latest.Position == saved || latest.Intent() || latest.Position.Unfinished() != nil {
			return err
		}
		saved = latest.Position
	}
	// The instance keeps moving on. That explains discarded log, but no other fault.
	if fault.Is(err, fault.CodePositionLost) {
		return nil
	}
	return err
}

// IsForeign reports whether f says that the checkpoint is another server's. Such a fault usually has CodeForeign. With
// MySQL's GTIDs it has CodeDiverged, and wraps a fault with CodeForeign. f may be nil.
func IsForeign(f *fault.Error) bool {
	if f == nil {
		return false
	}
	if f.Code == fault.CodeDiverged {
		return fault.Is(f.Err, fault.CodeForeign)
	}
	return f.Code == fault.CodeForeign
}

// CutoverPrefix begins the position that is stored while a cutover from Debezium is prepared but not yet applied. `run`
// refuses to start from it. The new slot's first position follows the prefix, URL-escaped.
const CutoverPrefix = source.CutoverKind + "1?from="

// PreparedPosition returns the position that follows CutoverPrefix, or "" if stored is not a prepared cutover.
func PreparedPosition(stored source.Position) source.Position {
	escaped, ok := strings.CutPrefix(string(stored), CutoverPrefix)
	if !ok {
		return ""
	}
	first, _ := url.QueryUnescape(escaped) // empty after an error
	return source.Position(first)
}

package command

import (
	"context"
	"errors"
	"net/url"
	"strings"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// ValidatePosition returns the error that a start from the saved position would get. db may be nil.
func ValidatePosition(ctx context.Context, s checkpoint.Store, db source.PositionValidator, saved source.Position) error {
	if db == nil {
		return nil
	}
	err := db.Judge(ctx, saved)
	if err == nil {
		return nil
	}
	// A running instance may have moved on since the checkpoint was loaded.
	latest, loadErr := s.Load(ctx)
	moved := loadErr == nil && latest.Position != saved
	if moved || errors.Is(loadErr, checkpoint.ErrOpen) {
		return nil
	}
	return err
}

// IsForeign reports whether f says that the checkpoint is another server's. With MySQL's GTIDs that has the code
// diverged, and the code foreign in its cause. f may be nil.
func IsForeign(f *fault.Error) bool {
	if f == nil {
		return false
	}
	return f.Code == fault.CodeForeign || (f.Code == fault.CodeDiverged && fault.Is(f.Err, fault.CodeForeign))
}

// CutoverPrefix begins the position of a prepared cutover. Until it is applied, the checkpoint is an intent, from
// which `run` refuses to start. It holds the new slot's first position.
const CutoverPrefix = source.CutoverKind + "1?from="

// PreparedPosition returns the position in a cutover's intent, or "" if there is none.
func PreparedPosition(stored source.Position) source.Position {
	escaped, ok := strings.CutPrefix(string(stored), CutoverPrefix)
	if !ok {
		return ""
	}
	first, _ := url.QueryUnescape(escaped) // empty after an error
	return source.Position(first)
}

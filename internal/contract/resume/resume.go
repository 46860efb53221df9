// Package resume lets `outboxd check` ask a source how a start from a saved position would go. The source answers with
// the functions that its Open calls, so that the two cannot disagree.
package resume

import (
	"context"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

// CheckFunc returns the problems of a start from a position that the source has just validated. A failure means that the
// instance would exit or not become ready. A table that may have rows which are not in the log is reported through
// source.StartReporter, as by a stream. It changes nothing, and is safe beside a running instance.
type CheckFunc func(ctx context.Context, saved source.Position) []preflight.Result

// Holder makes a CheckFunc available to Check. It has no exported field or method, so embedding it adds none to a
// public type.
type Holder struct{ check CheckFunc }

// Hold returns the Holder of check.
func Hold(check CheckFunc) Holder { return Holder{check} }

func (h Holder) heldResumeCheck() CheckFunc { return h.check }

// Check calls the CheckFunc that db holds, if any.
func Check(ctx context.Context, db any, saved source.Position) []preflight.Result {
	holder, ok := db.(interface{ heldResumeCheck() CheckFunc })
	if !ok {
		return nil
	}
	return holder.heldResumeCheck()(ctx, saved)
}

package check

import (
	"context"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

// Postgres checks its slot and its publication without knowing the checkpoint. To those checks a missing slot is one
// that has yet to be created, whereas the checkpoint may show that it was lost.

const slotCheck = "pg.slot"

// unusablePosition has the codes with which the check of the checkpoint says that no start would use the slot as it is.
var unusablePosition = []string{
	fault.CodePositionLost, fault.CodePublicationLost, fault.CodeForeign, fault.CodeDiverged,
	fault.CodeUnfinished, fault.CodeNameTaken, fault.CodeStartChoice,
}

// withoutSlotSetup removes the advice to set up a slot by hand if the saved position is unusable. A new slot would not
// have the unread events, and the check of the checkpoint gives the advice that does help.
func withoutSlotSetup(ctx context.Context, results []preflight.Result, db source.PositionValidator, store func() storeState) []preflight.Result {
	i := slices.IndexFunc(results, func(r preflight.Result) bool { return hasFault(r, slotCheck, fault.CodeSetupNeeded) })
	if i < 0 {
		return results
	}
	saved := store().saved.Position
	if saved == "" || fault.ExitCode(db.Judge(ctx, saved)) != fault.ExitPosition {
		return results
	}
	return slices.Delete(results, i, i+1)
}

// withoutRefutedPasses removes the passed results that a problem with the position contradicts.
func withoutRefutedPasses(results []preflight.Result) []preflight.Result {
	var refuted []string
	for _, r := range results {
		switch {
		case hasFault(r, checkpointCheck, unusablePosition...), hasFault(r, "pg.first_start", fault.CodePositionLost):
			refuted = append(refuted, slotCheck, publicationCheck)
		case hasFault(r, slotCheck, fault.CodePositionLost): // the checkpoint may have passed only for lack of a test
			refuted = append(refuted, checkpointCheck)
		}
	}
	return slices.DeleteFunc(results, func(r preflight.Result) bool {
		return r.Status == preflight.OK && slices.Contains(refuted, r.ID)
	})
}

// hasFault reports whether r has the id, and was made from a fault with one of the codes.
func hasFault(r preflight.Result, id string, codes ...string) bool {
	code, _, _ := strings.Cut(r.Found, ": ")
	return r.ID == id && slices.Contains(codes, code)
}

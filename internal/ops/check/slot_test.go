package check

import (
	"context"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/contract/finding"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

func failedWith(id, code string) preflight.Result {
	return preflight.Failed(id, fault.Position(code, "Recover.", nil, "a problem"))
}

func TestPassesDoNotContradictALostPosition(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		problem preflight.Result
		passed  string
	}{
		{failedWith(checkpointCheck, fault.CodePositionLost), "pg.tables"},
		{asRecoverable(failedWith(checkpointCheck, fault.CodePositionLost)), "pg.tables"},
		{failedWith(checkpointCheck, fault.CodePublicationLost), "pg.tables"},
		{failedWith(checkpointCheck, fault.CodeForeign), "pg.tables"},
		{failedWith(checkpointCheck, fault.CodeAccessDenied), "pg.tables pg.publication pg.slot"},
		{failedWith("pg.first_start", fault.CodePositionLost), "pg.tables checkpoint.place"},
		{failedWith("pg.first_start", fault.CodeStartChoice), "pg.tables pg.publication pg.slot checkpoint.place"},
		{failedWith(slotCheck, fault.CodePositionLost), "pg.tables pg.publication"},
	} {
		results := []preflight.Result{c.problem}
		for _, id := range []string{"pg.tables", publicationCheck, slotCheck, checkpointCheck} {
			if id != c.problem.ID {
				results = append(results, finding.OK(id, "fine"))
			}
		}
		var ids []string
		for _, r := range withoutRefutedPasses(results) {
			ids = append(ids, r.ID)
		}
		expect.Equal(t, "beside "+c.problem.Found, strings.Join(ids, " "), c.problem.ID+" "+c.passed)
	}
}

type fixedJudgment struct{ err error }

func (j fixedJudgment) Judge(context.Context, source.Position) error { return j.err }

func TestLostSlotIsNotToBeCreatedByHand(t *testing.T) {
	t.Parallel()
	lost := fault.Position(fault.CodePositionLost, "Recover.", nil, "the slot is gone")
	for name, c := range map[string]struct {
		saved    source.Position
		judgment error
		left     int
	}{
		"a first start":           {"", lost, 1},
		"a slot without failover": {"pg1", nil, 1},
		"a lost slot":             {"pg1", lost, 0},
	} {
		store := func() storeState { return storeState{saved: checkpoint.Checkpoint{Position: c.saved}} }
		results := []preflight.Result{failedWith(slotCheck, fault.CodeSetupNeeded)}
		expect.Equal(t, name, len(withoutSlotSetup(t.Context(), results, fixedJudgment{c.judgment}, store)), c.left)
	}
}

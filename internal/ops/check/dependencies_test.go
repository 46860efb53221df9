package check

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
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
				results = append(results, preflight.OK(id, "fine"))
			}
		}
		var ids []string
		for _, r := range report(results).shown() {
			ids = append(ids, r.ID)
		}
		expect.Equal(t, "beside "+c.problem.Found, strings.Join(ids, " "), c.problem.ID+" "+c.passed)
	}
}

func TestOneCauseGivesOneFailure(t *testing.T) {
	t.Parallel()
	noResponse := func(id string) preflight.Result { return preflight.Failed(id, errors.New("no response")) }
	for name, c := range map[string]struct {
		found report
		want  string
	}{
		"a wrong password": {
			report{failedWith(brokersCheck, fault.CodeAccessDenied), failedWith(checkpointTopicCheck, fault.CodeAccessDenied),
				failedWith(checkpointACLCheck, fault.CodeAccessDenied), failedWith(deadLetterTopicCheck, fault.CodeAccessDenied)},
			"kafka.reachable"},
		"an outage with another sink": {
			report{noResponse(checkpointTopicCheck), noResponse(checkpointACLCheck)}, "kafka.checkpoint_topic"},
		"an outage and a lost position": {
			report{noResponse(brokersCheck), failedWith(checkpointCheck, fault.CodePositionLost)}, "kafka.reachable checkpoint.place"},
		"an outage and another publication": {
			report{noResponse(brokersCheck), failedWith(checkpointCheck, fault.CodeConfig)}, "kafka.reachable checkpoint.place"},
		"a missing ACL and a missing privilege": {
			report{failedWith(checkpointCheck, fault.CodeGrantMissing), preflight.Fail(checkpointACLCheck, "denied")},
			"checkpoint.place kafka.acl.checkpoint"},
		"a mistyped publication": {
			report{failedWith(publicationCheck, fault.CodePublicationLost), failedWith(checkpointCheck, fault.CodeConfig)},
			"checkpoint.place"},
		"an outage and bypassed rows": {
			report{noResponse(brokersCheck), bypassResult([]string{"outbox"})}, "kafka.reachable checkpoint.place"},
		"one broker of several is down": {
			report{preflight.Warn(brokersCheck, "one is down"), noResponse(checkpointTopicCheck)}, "kafka.reachable kafka.checkpoint_topic"},
		"a missing topic and a missing ACL": {
			report{failedWith(checkpointTopicCheck, fault.CodeSetupNeeded), preflight.Fail(checkpointACLCheck, "denied")},
			"kafka.checkpoint_topic kafka.acl.checkpoint"},
		"a dropped publication": {
			report{failedWith(publicationCheck, fault.CodePublicationLost), failedWith(checkpointCheck, fault.CodePublicationLost)},
			"checkpoint.place"},
		"a warning explains no failure": {
			report{failedWith(publicationCheck, fault.CodePublicationLost), asRecoverable(failedWith(checkpointCheck, fault.CodePublicationLost))},
			"pg.publication checkpoint.place"},
		"a text that looks like a code": {
			report{preflight.OK(slotCheck, "fine"), preflight.Fail(checkpointCheck, "position_lost: is a name")}, "pg.slot checkpoint.place"},
	} {
		var ids []string
		for _, r := range c.found.shown() {
			ids = append(ids, r.ID)
		}
		expect.Equal(t, name, strings.Join(ids, " "), c.want)
	}
}

// Failures that explained each other would all be omitted, and check would pass.
func TestNoFailureDependsOnItself(t *testing.T) {
	t.Parallel()
	var follow func(path ...string)
	follow = func(path ...string) {
		for _, d := range dependencies[path[len(path)-1]] {
			switch {
			case d.omit(preflight.OK("", "")) && !d.omit(preflight.Fail("", "")): // it omits only passes
			case slices.Contains(path, d.on):
				t.Errorf("%v leads back to %s", path, d.on)
			default:
				follow(append(path, d.on)...)
			}
		}
	}
	for id := range dependencies {
		follow(id)
	}
}

// withoutSlot is a database whose slot has to be created by hand.
type withoutSlot struct {
	database.Database
	judgment error
}

func (withoutSlot) Check(context.Context) []preflight.Result {
	return []preflight.Result{failedWith(slotCheck, fault.CodeSetupNeeded)}
}

func (db withoutSlot) ValidatePosition(context.Context, source.Position) error { return db.judgment }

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
		load := func() (checkpoint.Checkpoint, error) { return checkpoint.Checkpoint{Position: c.saved}, nil }
		expect.Equal(t, name, len(checkSource(t.Context(), wiring.New(configtest.Load(t)), withoutSlot{judgment: c.judgment}, load)), c.left)
	}
}

package control

import (
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/internal/wiring"
)

// commands executes operator commands on the engine. To add one, write a method that logs an audit line, list it in
// actions, and add a command in cmd/outboxd that posts the same name and arguments.
type commands struct {
	cfg    *config.Config
	engine *pipeline.Engine
	fixes  parkedFixes
	log    *zap.Logger
}

func actions(cfg *config.Config, engine *pipeline.Engine, fixes parkedFixes, log *zap.Logger) []admin.Action {
	c := commands{cfg, engine, fixes, log}
	return []admin.Action{
		action("pause", c.pause),
		action("resume", c.resume),
		action("skip", c.skip),
		readOnlyAction("parked-list", c.listParked),
		readOnlyAction("parked-show", c.showParked),
		action("parked-release", c.releaseParked),
		action("parked-release-all", c.releaseAllParked),
		action("parked-drop", c.dropParked),
	}
}

// CommandResult is the connector's state after pause, resume or skip.
type CommandResult struct {
	Name         string `json:"name"`
	State        string `json:"state"`
	Position     string `json:"position"`       // saved, in encoded form
	PositionText string `json:"position_text"`  // the same for people
	Note         string `json:"note,omitempty"` // advice for the operator
}

func (c commands) result(s pipeline.Status, note string) CommandResult {
	return CommandResult{
		Name:         c.cfg.Name,
		State:        string(s.State),
		Position:     string(s.Saved),
		PositionText: wiring.DescribePosition(s.Saved),
		Note:         note,
	}
}

func (c commands) pause(ctx context.Context, call admin.Call, _ struct{}) (CommandResult, error) {
	before := string(c.engine.Status().State)
	err := c.engine.Pause(ctx, call.Actor, call.Reason)
	switch {
	case err == nil:
		c.audit(call, "pause", c.cfg.Name, before, "paused")
	case ctx.Err() != nil: // the caller has stopped waiting, but the pause completes in the background
		c.audit(call, "pause", c.cfg.Name, before, "pausing")
	}
	return c.result(c.engine.Status(), pauseWarning(c.cfg)), err
}

func (c commands) resume(ctx context.Context, call admin.Call, _ struct{}) (CommandResult, error) {
	before := string(c.engine.Status().State)
	err := c.engine.Resume(ctx)
	if err == nil {
		c.audit(call, "resume", c.cfg.Name, before, "resumed")
	}
	return c.result(c.engine.Status(), ""), err
}

// SkipArguments are the arguments of the skip action.
type SkipArguments struct {
	ID string `json:"id"`
}

func (c commands) skip(ctx context.Context, call admin.Call, a SkipArguments) (CommandResult, error) {
	event := c.engine.Status().StoppedAt
	if err := c.engine.Skip(ctx, a.ID, call.Reason); err != nil {
		return c.result(c.engine.Status(), ""), err
	}
	if event == nil { // the engine stopped at the event only after its status was read
		return c.result(c.engine.Status(), ""), nil
	}
	object := fmt.Sprintf("event %q of %s in %s", event.ID, event.Table, c.cfg.Name)
	c.audit(call, "skip", object, "refused: "+event.Reason, "skip")

	// The engine reports Held until it has reopened the sink and the stream, which would look as if the skip had
	// failed.
	s := c.engine.Status()
	if s.State == pipeline.Held && s.StoppedAt != nil && s.StoppedAt.ID == event.ID {
		s.State = pipeline.Starting
	}
	return c.result(s, ""), nil
}

// pauseWarning explains what a pause costs the database.
func pauseWarning(c *config.Config) string {
	if c.Source.MySQL() {
		return "During the pause, binlogs after the saved position must not be deleted: check free disk space and binlog_expire_logs_seconds (RDS and Aurora: binlog retention hours)."
	}
	return fmt.Sprintf("During the pause, slot %q retains WAL: watch free disk space and max_slot_wal_keep_size, beyond which the slot is invalidated.", c.Postgres.Slot)
}

// action returns an Action that decodes its arguments into an A.
func action[A, R any](name string, do func(ctx context.Context, c admin.Call, a A) (R, error)) admin.Action {
	return admin.Action{Name: name, Do: func(ctx context.Context, c admin.Call) (any, error) {
		var a A
		if err := c.Arguments(&a); err != nil {
			return nil, err
		}
		return do(ctx, c, a)
	}}
}

// readOnlyAction is like action. The arguments come from the query, so the fields of A must be strings.
func readOnlyAction[A, R any](name string, do func(ctx context.Context, c admin.Call, a A) (R, error)) admin.Action {
	a := action(name, do)
	a.ReadOnly = true
	return a
}

func (c commands) audit(call admin.Call, name, object, before, after string) {
	c.log.Info("audit",
		zap.String("actor", call.Actor),
		zap.String("from", call.From),
		zap.String("action", name),
		zap.String("object", object),
		zap.String("before", before),
		zap.String("after", after),
		zap.String("reason", call.Reason))
}

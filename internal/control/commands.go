package control

import (
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/admin"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/pipeline"
)

// An action is what a command tells the running instance: one line in actions,
// a func that does it and writes its audit line, and a command in cmd/outboxd
// that calls tell with the same name and arguments.

// actions are what this instance may be told.
func actions(c *config.Config, e *pipeline.Engine, log *zap.Logger) []admin.Action {
	s := commands{c, e, log}
	return []admin.Action{action("pause", s.pause), action("resume", s.resume), action("skip", s.skip)}
}

// commands is what the engine can be told.
type commands struct {
	c   *config.Config
	e   *pipeline.Engine
	log *zap.Logger
}

// CommandResult is the answer: how the connector stands now.
type CommandResult struct {
	Name     string `json:"name"`
	State    string `json:"state"`
	Position string `json:"position"`       // saved
	Note     string `json:"note,omitempty"` // what to keep an eye on
}

func (s commands) result(note string) CommandResult {
	now := s.e.Status()
	return CommandResult{s.c.Name, string(now.State), string(now.Saved), note}
}

func (s commands) pause(ctx context.Context, call admin.Call, _ struct{}) (CommandResult, error) {
	before, after := string(s.e.Status().State), "paused"
	err := s.e.Pause(ctx, call.Actor, call.Reason)
	if err != nil && ctx.Err() != nil {
		after = "pausing" // it is done later
	}
	if err == nil || ctx.Err() != nil {
		auditCall(s.log, call, "pause", s.c.Name, before, after)
	}
	return s.result(pauseWarning(s.c)), err
}

func (s commands) resume(ctx context.Context, call admin.Call, _ struct{}) (CommandResult, error) {
	before := string(s.e.Status().State)
	err := s.e.Resume(ctx)
	if err == nil {
		auditCall(s.log, call, "resume", s.c.Name, before, "resumed")
	}
	return s.result(""), err
}

// SkipArguments are those of the action skip.
type SkipArguments struct {
	ID string `json:"id"`
}

func (s commands) skip(ctx context.Context, call admin.Call, a SkipArguments) (CommandResult, error) {
	at := s.e.Status().Stopped
	err := s.e.Skip(ctx, a.ID, call.Reason)
	if err == nil && at != nil {
		auditCall(s.log, call, "skip", fmt.Sprintf("event %q of %s in %s", at.ID, at.Table, s.c.Name), "refused: "+at.Reason, "skip")
	}
	return s.result(""), err
}

// pauseWarning says what standing still costs.
func pauseWarning(c *config.Config) string {
	if c.Source.MySQL() {
		return "As long as it stands still the binary log must not be purged beyond its position: see binlog_expire_logs_seconds, and free disk."
	}
	return fmt.Sprintf("As long as it stands still the slot %q keeps the server's log: watch its disk, and max_slot_wal_keep_size, which gives up the slot.", c.Postgres.Slot)
}

// action makes an action whose arguments are an A. do gives what is answered, as JSON.
func action[A, R any](name string, do func(ctx context.Context, c admin.Call, a A) (R, error)) admin.Action {
	return admin.Action{Name: name, Do: func(ctx context.Context, c admin.Call) (any, error) {
		var a A
		if err := c.Arguments(&a); err != nil {
			return nil, err
		}
		return do(ctx, c, a)
	}}
}

// readOnlyAction is told for what changes nothing. The fields of A are strings, from the query.
func readOnlyAction[A, R any](name string, do func(ctx context.Context, c admin.Call, a A) (R, error)) admin.Action {
	a := action(name, do)
	a.ReadOnly = true
	return a
}

// auditCall writes the audit line of an action.
func auditCall(log *zap.Logger, c admin.Call, name, object, before, after string) {
	log.Info("audit", zap.String("actor", c.Actor), zap.String("from", c.From), zap.String("action", name),
		zap.String("object", object), zap.String("before", before), zap.String("after", after), zap.String("reason", c.Reason))
}

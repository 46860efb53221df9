package admin

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// Instance is the engine's status, and the facts about the running instance that the engine does not know.
type Instance struct {
	pipeline.Status

	Name, Version string
	HideKeys      bool   // the ids of parked entries must not reveal keys
	PauseWarning  string // a sentence on what a pause costs the database
	MaxEventBytes int    // the configured size limit; 0 if there is none

	ParkedFix    fault.Advice // gets the parked entry that is FirstToFix published
	RetentionFix fault.Advice // raises the database's limit on the log that it retains
	// FixForSink replaces the steps that do not work with the sink. It may be nil.
	FixForSink func(fault.Advice) fault.Advice

	Positions     Positions          // with their text for people, which the engine cannot produce
	Snapshot      *database.Snapshot // nil unless the initial snapshot is in progress
	StoppedAtSize int                // the bytes of key, value and headers of the event in StoppedAt; 0 if unknown
	// Missing describes the published events that Kafka is known to lack, or is nil. They do not affect readiness.
	Missing *fault.Advice
	// MarkedElsewhere is when a new row was last found marked by another program, or zero unless that keeps happening.
	MarkedElsewhere time.Time

	KafkaOutage   *Outage        // nil unless no broker responds
	FetchThrottle *sink.Throttle // nil unless reading the checkpoint or the dead letters waits for a quota
}

// forSink applies FixForSink to what a status advises. It drops a suggested command that would be replaced.
func (in Instance) forSink(s summary, suggested []Command) (summary, []Command) {
	if in.FixForSink == nil {
		return s, suggested
	}
	s.todo = in.FixForSink(s.todo)
	return s, slices.DeleteFunc(suggested, func(c Command) bool {
		return !slices.Contains(in.FixForSink(fault.Run("", c.Run)).Commands(), c.Run)
	})
}

// Outage is a period in which a server has not responded.
type Outage struct {
	Since time.Time
	Err   error
}

// isPaused reports whether the connector is known to be paused. While this instance is cut off, another may resume it.
func (in Instance) isPaused() bool {
	return in.Paused != nil && (in.State == pipeline.Paused || in.CheckpointKnown)
}

// secondsToLimit returns the time until the database deletes unread log, or nil if there is no limit or it is not
// approaching.
func (in Instance) secondsToLimit() *float64 {
	limit := in.Retention.Limit
	if limit == nil || math.IsInf(limit.Seconds(), 1) { // JSON has no infinity
		return nil
	}
	return new(limit.Seconds())
}

// rejectedEvent returns the event that stopped publishing, or nil.
func (in Instance) rejectedEvent() *RejectedEvent {
	e := in.StoppedAt
	if e == nil {
		return nil
	}
	return &RejectedEvent{
		Table:       e.Table,
		ID:          e.ID,
		Transaction: e.Tx,
		Row:         e.Row,
		Reason:      e.Reason,
		Size:        in.StoppedAtSize,
	}
}

// uncapturedCause says why a row that commits now might not be read from the log, even later. It returns "" if every
// table is captured.
func (in Instance) uncapturedCause() string {
	switch {
	case in.captureUnknown() && in.State == pipeline.Standby:
		return "this standby cannot tell whether new rows are captured: " + in.PositionErr.Error()
	case in.captureUnknown():
		return "this instance cannot tell whether new rows are captured: " + in.PositionErr.Error()
	case in.PositionErr != nil:
		return "new rows may not be captured: " + in.PositionErr.Error()
	case in.State == pipeline.Recovering && !in.Recovery.Captured:
		return "new rows are not captured until the recovery has saved a new position"
	case len(in.Uncaptured) > 0:
		return "new rows of " + tenant.Some(in.Uncaptured) + " are not captured yet"
	}
	return ""
}

// captureUnknown reports whether this instance could not examine the saved position. That says nothing about the
// position, from which another instance may be publishing.
func (in Instance) captureUnknown() bool {
	unusable := fault.ExitCode(in.PositionErr) == fault.ExitPosition || errors.As(in.PositionErr, new(pipeline.NoPositionError))
	return in.PositionErr != nil && !unusable
}

// takeoverCause says why a standby is not known to be able to publish, or returns "".
func (in Instance) takeoverCause() string {
	if f := fault.As(in.TakeoverErr); f != nil {
		return "this standby could not publish if it took over: " + f.Summary()
	}
	if in.TakeoverErr != nil {
		return "this standby may not be able to take over: " + in.TakeoverErr.Error()
	}
	return ""
}

// unpublished names the tables that are known to have committed rows which are not being published. The instance goes
// on publishing all other rows, but is not ready.
type unpublished struct {
	Tables   []string         // outbox tables with rows that were never in the log, as after a table swap
	Children []string         // their child tables and foreign partitions
	Tenants  []tenant.Problem // those that cannot be published
}

func (in Instance) unpublished() unpublished {
	return unpublished{Tables: in.Unpublished.Tables, Children: in.Unpublished.Children, Tenants: in.Tenants}
}

func (u unpublished) any() bool { return len(u.Tables)+len(u.Children)+len(u.Tenants) > 0 }

// cause describes the problem that must be dealt with first. Children come before Tables, because the fix for Tables
// is `outboxd recover`, which refuses to run while a child has rows.
func (u unpublished) cause() string {
	if len(u.Tenants) > 0 {
		names := make([]string, len(u.Tenants))
		for i, p := range u.Tenants {
			names[i] = p.Table
		}
		return fmt.Sprintf("rows of %s are not published: %s", tenant.Some(names), u.Tenants[0].Found)
	}
	if len(u.Children) > 0 {
		return fmt.Sprintf("rows in a child table or foreign partition of the outbox are not published (%s)", strings.Join(u.Children, ", "))
	}
	return fmt.Sprintf("rows reached %s without passing through the log, and are not published", strings.Join(u.Tables, ", "))
}

func (u unpublished) summary() summary {
	s := summary{
		headline: "Some committed rows are not being published.",
		details: sentences(u.cause(), "They count as missing, and are neither purged nor marked",
			"Other rows are still published, so later events of their aggregates overtake them"),
		todo: cmdline.UnloggedFix(),
	}
	if len(u.Children)+len(u.Tenants) == 0 {
		s.details = append(s.details, s.todo.Details...)
	}
	if len(u.Children) > 0 {
		s.todo = fault.Run("Follow the fix that this command prints:", "outboxd check")
	}
	if len(u.Tenants) > 0 {
		s.details = sentences(u.cause(), "The other tables are still published")
		s.todo = u.Tenants[0].Fix
	}
	return s
}

func (u unpublished) commands() []Command {
	if len(u.Tenants) > 0 {
		return []Command{fallback("outboxd check", "examines every table")}
	}
	if len(u.Children) > 0 {
		return []Command{fallback("outboxd check", "shows how to publish the rows")}
	}
	return []Command{
		fallback("outboxd verify", "lists the missing rows"),
		fallback("outboxd recover --allow-reorder", "publishes them"),
	}
}

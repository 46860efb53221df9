package admin

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/pipeline"
)

// stallLimit makes a stall visible within a minute.
const stallLimit = 45 * time.Second

// Limits are the times without progress after which an active instance counts as stalled, and so is not ready
// (invariant I8 in package pipeline).
type Limits struct {
	Source time.Duration // no data from the source while nothing is in flight
	Sink   time.Duration // no acknowledgement while events are in flight
	Save   time.Duration // failing saves while events are unsaved
}

var stallLimits = Limits{Source: stallLimit, Sink: stallLimit, Save: stallLimit}

// The values of readiness.Role.
const (
	roleActive  = "active"
	roleStandby = "standby"
)

// readiness is the response of /readyz.
type readiness struct {
	Ready bool   `json:"ready"`
	Role  string `json:"role,omitempty"` // active, standby or empty
	State string `json:"state"`
	// Reason explains why the instance is not ready, or what a ready instance is waiting for.
	Reason string `json:"reason,omitempty"`
}

// readiness evaluates an instance. It is ready if it works, knows of no unpublished rows, and captures new ones.
func (l Limits) readiness(in Instance, now time.Time) readiness {
	result := l.rolloutReadiness(in, now)
	if !result.Ready {
		return result
	}

	uncaptured := in.uncapturedCause()
	switch {
	case in.State == pipeline.Active && in.unpublished().any():
		result.Ready = false
		if serverCause(in, now) == nil { // otherwise the reason already names the server and these rows
			result.Reason = in.unpublished().cause()
		}
	case uncaptured != "":
		// A rolling update adds a table. The new instance stands by, and cannot add the table until the old one stops.
		// The update stops the old one only once the new one is ready. To avoid that deadlock, a standby is ready if
		// the tables in the checkpoint are captured, and its reason names the others.
		result.Ready = in.State == pipeline.Standby && in.PositionErr == nil
		if result.Reason != "" {
			result.Reason = strings.TrimSuffix(result.Reason, ".") + "; "
		}
		result.Reason += uncaptured
	}
	return result
}

// rolloutReadiness evaluates whether an instance works. It ignores unpublished rows and uncaptured tables, because any
// instance that replaced this one would report them too.
//
// An active instance that makes progress is ready, and so is a standby that could take its place. A paused instance is
// ready too: a rollout must not wait for it, and its Kubernetes Service must still deliver `resume` to it.
func (l Limits) rolloutReadiness(in Instance, now time.Time) readiness {
	result := readiness{State: string(in.State)}
	switch in.State {
	case pipeline.Active:
		result.Role = roleActive
		result.Ready = true
		// Of the following reasons, the last that applies is reported.
		result.Reason = cmp.Or(blockerText(in), waitText(in, now))
		if f := fault.As(in.SchemaErr); f != nil {
			result.Reason = "waiting for a schema: " + f.Summary()
		}
		if w := in.SourceWait; w != nil {
			result.Reason = "waiting for " + w.For
		}
		if s := l.stall(in, now); s != nil {
			result.Ready = false
			result.Reason = s.reason
		}
	case pipeline.Recovering:
		result.Role = roleActive
		result.Ready = !l.recoveryStalled(in, now)
		result.Reason = "recovering a lost position: " + recoveryText(in.Recovery)
	case pipeline.Standby:
		result.Role = roleStandby
		result.Ready = in.TakeoverErr == nil
		result.Reason = in.takeoverCause()
	case pipeline.Draining:
		result.Role = roleActive
		result.Reason = "draining before it stops"
		if in.Lending {
			result.Reason = "draining before it lends the lease"
		}
		if wait := cmp.Or(blockerText(in), waitText(in, now)); wait != "" {
			result.Reason += "; " + wait
		}
	case pipeline.Paused:
		result.Ready = true
		result.Reason = "paused"
		if in.Paused != nil {
			result.Reason = "paused by " + in.Paused.By
		}
	case pipeline.Starting, pipeline.Waiting, pipeline.Held, pipeline.Stopped:
		result.Reason = string(in.State)
		if in.Err != nil {
			result.Reason = fmt.Sprintf("%s: %v", in.State, in.Err)
		}
		if in.Wait != nil {
			result.Reason += "; " + waitText(in, now)
		}
	default:
		result.Reason = fmt.Sprintf("unknown state %q", in.State)
	}
	// If the database or Kafka is what delays publishing, that is a better reason than the symptoms above.
	if cause := serverCause(in, now); cause != nil && in.State != pipeline.Draining {
		result.Reason = cause.withRisk(in).reason()
	}
	return result
}

// stall describes why an active instance makes no progress.
type stall struct {
	cause  string // a short clause, for the headline
	reason string // the same with durations and errors
	fix    fault.Advice
}

// stall returns nil if an active instance is making progress. It looks from the end of the pipeline to its start,
// because a stage that is stuck also stops those before it.
func (l Limits) stall(in Instance, now time.Time) *stall {
	if s := l.saveStall(in, now); s != nil {
		return s
	}
	if in.InFlightEvents > 0 {
		return l.sinkStall(in, now)
	}
	if s := l.batchStall(in, now); s != nil {
		return s
	}
	return l.sourceStall(in, now)
}

// idleTime returns the rounded time since the last sign of progress, and whether it exceeds limit. The start of the
// instance's current state counts as progress.
func idleTime(in Instance, now time.Time, limit time.Duration, progress ...time.Time) (time.Duration, bool) {
	last := in.Since
	for _, at := range progress {
		if at.After(last) {
			last = at
		}
	}
	idle := now.Sub(last)
	return idle.Round(time.Second), idle > limit
}

// saveStall detects delivered events whose checkpoint cannot be saved.
func (l Limits) saveStall(in Instance, now time.Time) *stall {
	if in.UnsavedEvents <= 0 {
		return nil
	}

	idle, exceeded := idleTime(in, now, l.Save, in.LastSaved)
	stuck := exceeded || in.WindowFull // the limit on unsaved events is reached, so reading has stopped already
	if in.SaveErr != nil && stuck {
		unsaved := plural(in.UnsavedEvents, "event")
		s := &stall{
			cause:  "the checkpoint cannot be saved",
			reason: fmt.Sprintf("no checkpoint saved for %s, %s unsaved: %v", idle, unsaved, in.SaveErr),
			fix:    thenContinues(fault.Do(storeFix)),
		}
		if unreachable(in.SaveErr) {
			s.cause = checkpointBrokerDown
			s.fix = thenContinues(kafkaFix(in.SaveErr))
		}
		return s
	}

	// The commit of a Kafka transaction waits for the brokers without failing, so their outage causes no SaveErr.
	if outage := in.KafkaOutage; outage != nil {
		if idle, exceeded := idleTime(in, now, l.Save, outage.Since); exceeded {
			return &stall{
				cause:  "Kafka is unreachable",
				reason: fmt.Sprintf("no broker has responded for %s", idle),
				fix:    thenContinues(kafkaFix(outage.Err)),
			}
		}
	}
	return nil
}

// sinkStall detects events in flight that the sink does not acknowledge.
func (l Limits) sinkStall(in Instance, now time.Time) *stall {
	// After an idle period the last acknowledgement is old, but the oldest event in flight is not.
	// Its commit time is capped at the last read, because the database's clock may be ahead.
	began := in.OldestCommit
	if began.After(in.LastRead) {
		began = in.LastRead
	}
	idle, exceeded := idleTime(in, now, l.Sink, in.LastDelivered, began)
	if !exceeded {
		return nil
	}

	inFlight := plural(in.InFlightEvents, "event")
	s := &stall{
		cause:  "the sink is not acknowledging events",
		reason: fmt.Sprintf("no acknowledgement from the sink for %s, %s in flight", idle, inFlight),
		fix:    thenContinues(fault.Do("Check that the destination is reachable and accepts writes.")),
	}
	if in.Blocker != "" {
		if fitsHeadline(in.Blocker) {
			s.cause = oneLine(in.Blocker)
		}
		s.reason += ": " + in.Blocker
		s.fix = thenContinues(in.BlockerFix)
	}
	if in.OldestInFlight != nil {
		s.reason += "; " + newInFlightEvent(in.OldestInFlight).String()
	}
	return s
}

// batchStall detects a batch that was read but has not reached the sink. The source's heartbeats may keep arriving
// meanwhile, so sourceStall would not notice.
func (l Limits) batchStall(in Instance, now time.Time) *stall {
	idle, exceeded := idleTime(in, now, l.Source, in.BatchReceivedAt)
	if in.BatchReceivedAt.IsZero() || !exceeded {
		return nil
	}
	if f := fault.As(in.SchemaErr); f != nil {
		return &stall{
			cause:  "a schema is not available",
			reason: fmt.Sprintf("waiting for a schema for %s: %s", idle, f.Summary()),
			fix:    thenContinues(f.Fix.Advice()),
		}
	}
	return &stall{
		cause:  "a batch has not reached the sink",
		reason: fmt.Sprintf("a batch read %s ago has not reached the sink", idle),
		fix:    fault.Do("Check the latest warnings in the log. If there are none, restart outboxd and report a bug."),
	}
}

// sourceStall detects a source that sends nothing.
func (l Limits) sourceStall(in Instance, now time.Time) *stall {
	// A source that says what it waits for need not receive anything, so only the length of the wait counts.
	if wait := in.SourceWait; wait != nil {
		idle, exceeded := idleTime(in, now, l.Source, wait.Since)
		if !exceeded {
			return nil
		}
		return &stall{
			cause:  "waiting for " + wait.For,
			reason: fmt.Sprintf("waiting for %s for %s", wait.For, idle),
			fix:    thenContinues(fault.Text(wait.Fix)),
		}
	}

	idle, exceeded := idleTime(in, now, l.Source, in.LastRead)
	if !exceeded {
		return nil
	}
	return &stall{
		cause:  "the database is not sending data",
		reason: fmt.Sprintf("no data from the source for %s", idle),
		fix:    thenContinues(fault.Do("Check that the database is reachable.")),
	}
}

// recoveryStalled reports whether a recovery has not advanced for longer than the source is allowed to be silent.
func (l Limits) recoveryStalled(in Instance, now time.Time) bool {
	return now.Sub(in.Recovery.AdvancedAt) > l.Source
}

// blockerText describes what the events in flight or their commit are waiting for, if the sink reports it.
func blockerText(in Instance) string {
	switch {
	case in.Blocker == "":
		return ""
	case in.InFlightEvents == 0:
		return "a commit is waiting: " + in.Blocker
	}
	return fmt.Sprintf("%s waiting: %s", plural(in.InFlightEvents, "event"), in.Blocker)
}

// waitText describes a long wait of the engine, or returns "".
func waitText(in Instance, now time.Time) string {
	if in.Wait == nil {
		return ""
	}
	return fmt.Sprintf("waiting for %s (%s so far)", in.Wait.For, now.Sub(in.Wait.Since).Round(time.Second))
}

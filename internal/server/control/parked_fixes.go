package control

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/sink"
)

// topicLookupTimeout limits how long an answer to the operator waits for the brokers.
const topicLookupTimeout = 2 * time.Second

// cluster is the part of kafkaconn.Cluster that parkedFixes uses.
type cluster interface {
	TopicIDs(ctx context.Context, names []string) (map[string]string, error)
	ShortTopics(ctx context.Context, ends map[string][]int64, ifDeleted func(topic string) bool) ([]sink.Shortfall, error)
}

// parkedFixes says how to get parked entries published.
//
// The engine knows only why an entry was parked. A missing topic may have been created since, and a recovery may have
// restored its events. So the brokers are asked whenever an operator asks about such an entry.
type parkedFixes struct {
	engine  *pipeline.Engine
	brokers cluster
}

// first implements admin.Config.ParkedFix. It names no entry, because an id may reveal a hidden key.
func (p parkedFixes) first(entries []checkpoint.Parked) fault.Advice {
	first := admin.FirstToFix(entries)
	fix := p.of(context.Background(), first)[0]
	canSkip := canSkipFirst(fix, &first)
	switch last := &fix.Fix[len(fix.Fix)-1]; {
	case endsWithRelease(fix, &first):
		last.Commands = []string{"outboxd parked release --all"}
	case len(last.Commands) > 0 && strings.HasPrefix(last.Commands[0], "outboxd parked drop "):
		*last = fault.Step{Text: "Then drop them, as this command shows:", Commands: []string{"outboxd parked list"}}
		return fix
	}
	switch {
	case len(entries) > 1:
		return fault.Join(fix, fault.Run("To see the other entries and their fixes, run:", "outboxd parked list"))
	case canSkip:
		return fault.Join(fix, fault.Run("If the event cannot be fixed, this command shows how to skip it:", "outboxd parked list"))
	}
	return fix
}

// canSkipFirst reports whether one event is to blame for an entry, and a release can leave that out.
func canSkipFirst(fix fault.Advice, e *checkpoint.Parked) bool {
	return endsWithRelease(fix, e) && !e.Whole && e.Event != "" && e.Reason != sink.ReasonNotDue
}

// entrySteps returns what the parked commands print below an entry.
func entrySteps(fix fault.Advice, e *checkpoint.Parked) fault.Steps {
	steps := fault.Join(fault.Text(fix.Risk), fix)
	if canSkipFirst(fix, e) {
		skip := " --skip " + cmdline.ShellQuote(cmdline.EventID(e.Event)) + " --reason " + cmdline.ShellWord(e.Reason)
		steps = fault.Join(steps, fault.Run("If no consumer needs the rejected event, skip it and publish any behind it:", parking.ReleaseCommand(e.ID)+skip))
	}
	return steps.Fix
}

// of returns the fix of each entry.
func (p parkedFixes) of(ctx context.Context, entries ...checkpoint.Parked) []fault.Advice {
	fixes := make([]fault.Advice, len(entries))
	var missing []string
	for i := range entries {
		fixes[i] = p.engine.ParkedFix(&entries[i])
		// Without a release in its fix, the engine looks for the topic itself.
		if entries[i].Reason == sink.ReasonUnknownTopic && endsWithRelease(fixes[i], &entries[i]) {
			missing = append(missing, entries[i].Topic)
		}
	}
	if len(missing) == 0 {
		return fixes
	}

	created := p.created(ctx, missing)
	for i, e := range entries {
		isShort, exists := created[e.Topic]
		switch release := parking.ReleaseCommand(e.ID); {
		case !exists || e.Reason != sink.ReasonUnknownTopic:
		case isShort:
			fixes[i] = fault.Join(fault.Do("The topic exists now, so it need not be created."), cmdline.DeletedTopicFix, fault.Run("Then run:", release))
		default:
			fixes[i] = fault.Run("The topic exists now. To publish the parked events, run:", release)
		}
	}
	return fixes
}

// created returns those of the topics that exist, and whether each may lack records that it has acknowledged. A release
// would overtake their events. If the brokers do not answer, no topic is known to exist.
func (p parkedFixes) created(ctx context.Context, topics []string) (isShort map[string]bool) {
	ctx, cancel := context.WithTimeout(ctx, topicLookupTimeout)
	defer cancel()
	ids, err := p.brokers.TopicIDs(ctx, topics)
	if err != nil {
		return nil
	}
	ends := map[string][]int64{}
	for topic := range ids {
		ends[topic] = p.engine.EndsOf(topic)
	}
	short, err := p.brokers.ShortTopics(ctx, ends, func(string) bool { return true })
	isShort = map[string]bool{}
	for topic := range ids {
		isShort[topic] = err != nil || slices.ContainsFunc(short, func(s sink.Shortfall) bool { return s.Topic == topic })
	}
	return isShort
}

func endsWithRelease(fix fault.Advice, e *checkpoint.Parked) bool {
	return slices.Equal(fix.Fix[len(fix.Fix)-1].Commands, []string{parking.ReleaseCommand(e.ID)})
}

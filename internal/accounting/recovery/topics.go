package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
)

// topicPatience is how long a recovery waits for an administrator to create a topic. It is a choice between the time that a
// person needs, and the delay of all other events, none of which is published meanwhile.
const topicPatience = 2 * time.Minute

// TopicCreator creates event topics.
type TopicCreator interface {
	// MayCreate is false if Kafka is known to refuse that.
	MayCreate(ctx context.Context, topic string) bool
	// Create creates a topic, unless it exists.
	Create(context.Context, Topic) error
	// Command returns the command with which an administrator does the same.
	Command(Topic) string
	// AlterCommand returns the command that changes a topic's setting, given as NAME=VALUE.
	AlterCommand(topic, setting string) string
}

// Topic is one to create.
type Topic struct {
	Name       string
	Partitions int32 // -1 is the brokers' default
}

func (t Topic) String() string {
	if t.Partitions < 0 {
		return fmt.Sprintf("%q with the brokers' default partitions", t.Name)
	}
	return fmt.Sprintf("%q with %d partitions", t.Name, t.Partitions)
}

// deletedTopics are the topics that once acknowledged some of the missing events, and no longer exist.
type deletedTopics struct {
	toCreate []Topic
	toAwait  []string // outboxd may not create these
}

func (d deletedTopics) all() []string {
	names := slices.Clone(d.toAwait)
	for _, t := range d.toCreate {
		names = append(names, t.Name)
	}
	return names
}

// planTopics decides about the topics that have events to publish and do not exist, and adds that to the report.
//
// It restores only a deleted topic. Any other name may be a mistake, in a setting or in a row.
func (c *commandRun) planTopics(ctx context.Context, g *gap, report *Report) (deleted deletedTopics, _ error) {
	var unknown []string
	for _, topic := range g.missingTopics {
		if !g.selector.Topics[topic] {
			continue
		}
		mayCreate := c.Creator.MayCreate(ctx, topic)
		known := c.diagnosis.state.KnownPartitions(topic)
		// An earlier attempt may have stored its rows as unpublished. Only the offsets then show that the topic had them.
		hadEvents := g.selector.AcknowledgingTopics[topic] || (c.diagnosis.resumed && known > 0)
		wasDeleted := hadEvents && (mayCreate || !c.skipsRejected(c.diagnosis))
		restored := Topic{topic, int32(c.cfg.Kafka.TopicPartitions)}
		if known > 0 {
			restored.Partitions = max(restored.Partitions, known)
		}
		switch {
		case mayCreate && !wasDeleted && c.cfg.Kafka.CreateTopics: // the sink creates it
		case !wasDeleted:
			unknown = append(unknown, topic)
		case mayCreate:
			deleted.toCreate = append(deleted.toCreate, restored)
			report.Changes = append(report.Changes, fmt.Sprintf("create the deleted topic %s, the default retention and no compaction", restored))
			report.Actions = append(report.Actions, deed("create", "created", "the deleted topic %s, the default retention and no compaction", restored))
			report.Afterwards = fault.Join(report.Afterwards, fault.Run(
				fmt.Sprintf("If topic %q had settings of its own, such as retention.ms or cleanup.policy, restore them now:", topic),
				c.Creator.AlterCommand(topic, "NAME=VALUE")))
		default:
			deleted.toAwait = append(deleted.toAwait, topic)
			report.Changes = append(report.Changes, fmt.Sprintf("wait up to %s for an administrator to create the deleted topic %q", topicPatience, topic))
			report.Actions = append(report.Actions, Deed{
				Planned: fmt.Sprintf("It will wait for an administrator to create the deleted topic %q, because outboxd may not.", topic),
				Done:    fmt.Sprintf("Topic %q was created again.", topic),
			})
			report.TopicCommands = append(report.TopicCommands, c.Creator.Command(restored))
		}
	}

	// The command must neither save an intent that it cannot finish, which would hold the connector, nor skip events that
	// it was asked to publish again.
	if len(unknown) > 0 && c.skipsRejected(c.diagnosis) {
		for _, topic := range unknown {
			report.addDoubt(fmt.Sprintf("topic %q does not exist, so OUTBOXD_ON_REJECT=skip skips its missing events", topic))
		}
		return deleted, nil
	}
	if len(unknown) == 0 || c.cfg.MayPark() {
		return deleted, nil
	}
	if c.DryRun {
		report.addDoubt(topicIsMissing(unknown))
		return deleted, nil
	}
	return deleted, fault.New(fault.CodeSetupNeeded, fault.ExitConfig, nil, topicIsMissing(unknown), nothingChanged, rowsAreSafe,
		fault.Do("If an instance is publishing, first pause it, and resume it after the recovery. Otherwise newer events may get to the topic first."),
		fault.Run("To publish the missing events, create their topics:",
			"outboxd setup --topics "+cmdline.ShellWord(strings.Join(unknown, ","))),
		fault.Run("Then run:", c.commandWith(c.Choices)), c.adviseWithoutTopics(ctx, c.diagnosis))
}

// skipsRejected reports whether the operator has chosen to get the connector going again without the rejected events.
func (j *job) skipsRejected(d *diagnosis) bool { return d.cannotRun() && j.cfg.OnReject == "skip" }

// cannotRun reports whether the connector publishes nothing until a recovery has finished.
func (d *diagnosis) cannotRun() bool { return d.positionFault != nil || d.resumed || !d.stored.Saved }

func topicIsMissing(topics []string) string {
	return fmt.Sprintf("topic %q does not exist, so its missing events cannot be published", topics[0])
}

// adviseWithoutTopics says how to go on if the topics are not to be created.
func (j *job) adviseWithoutTopics(ctx context.Context, d *diagnosis) fault.Advice {
	losses, _ := command.LoadLosses(ctx, j.Store) // it only adds to the advice
	without := evidence.AdviseGivingUp(evidence.MissingOffers(d.state.Offers(losses, j.Today)), "")
	if !d.cannotRun() {
		return without
	}
	// One event with a senseless topic must not keep the connector down.
	return fault.Join(without, fault.Run("To continue without those events, and without any other that is rejected, run:",
		"OUTBOXD_ON_REJECT=skip "+j.commandWith(j.Choices)))
}

// errNoTopic ends a wait for topics.
var errNoTopic = errors.New("nobody has created it in time")

// restoreTopics makes the deleted topics exist. The intent is saved by now, so if the command dies, no instance can
// publish a newer event to them before the missing ones.
func (e *executor) restoreTopics(ctx context.Context) error {
	cause := e.createTopics(ctx)
	failedToCreate := cause != nil
	if !failedToCreate {
		cause = e.awaitTopics(ctx)
	}
	if cause == nil {
		return nil
	}
	d, topics := e.gap.diagnosis, e.deleted.all()
	// A connector that is down must not stay down for one topic, if its events can wait in the dead-letter topic.
	if d.cannotRun() && e.cfg.MayPark() && e.cfg.OnReject != "skip" && e.gap.selector.Ahead == 0 && ctx.Err() == nil {
		e.report.addDoubt(fmt.Sprintf("a deleted topic was not created, so its missing events are parked: %v", cause))
		e.deleted, e.report.Actions, e.report.Afterwards = deletedTopics{}, e.logDeeds(e.gap), fault.Advice{}
		return nil
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), command.LoadTimeout) // also after Ctrl-C
	defer cancel()
	outcome := fault.Detail("Nothing is published until the recovery has finished.")
	// While none of the topics exists, no event can overtake a missing one. The connector can then go on as before.
	if absent, err := e.absent(ctx, topics); !d.cannotRun() && err == nil && len(absent) == len(topics) {
		if err := e.save(ctx, e.loaded); err != nil {
			return errors.Join(cause, err)
		}
		e.undone = true
		outcome = nothingChanged
	}
	var ownFix fault.Advice
	if f := fault.As(cause); f != nil {
		ownFix = f.Fix.Advice()
	}
	failure := fault.New(fault.CodeSetupNeeded, fault.ExitConfig, cause, topicIsMissing(topics), outcome, rowsAreSafe, ownFix,
		fault.Run("Do not create the topic beforehand, or newer events may get there first. To try again, run:", e.commandWith(e.Choices)))
	if !failedToCreate || !d.cannotRun() { // a recovery that skips would try to create it too
		failure.Add(e.adviseWithoutTopics(ctx, d))
	}
	return failure
}

func (e *executor) createTopics(ctx context.Context) error {
	for _, topic := range e.deleted.toCreate {
		if err := e.Creator.Create(ctx, topic); err != nil {
			return err
		}
	}
	return nil
}

func (e *executor) awaitTopics(ctx context.Context) error {
	if len(e.deleted.toAwait) == 0 {
		return nil
	}

	e.AwaitsTopics(fault.Run(
		fmt.Sprintf("Publishing is paused, and outboxd may not create topics. Within %s, have an administrator run this, adding any settings that the topic had of its own:", topicPatience),
		e.report.TopicCommands...))
	waiting, cancel := context.WithTimeout(ctx, topicPatience)
	defer cancel()
	for retry.Sleep(waiting, command.PollInterval) == nil {
		if absent, err := e.absent(waiting, e.deleted.toAwait); err == nil && len(absent) == 0 {
			return nil
		}
	}
	return cmp.Or(ctx.Err(), errNoTopic)
}

// absent returns those of the topics that do not exist.
func (e *executor) absent(ctx context.Context, topics []string) ([]string, error) {
	existing, err := e.Kafka.Topics(ctx)
	return slices.DeleteFunc(slices.Clone(topics), func(topic string) bool { return slices.Contains(existing, topic) }), err
}

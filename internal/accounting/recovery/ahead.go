package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
)

var errAheadUnsaved = errors.New("the events that go ahead of the parked ones were not all saved as delivered")

// requireAheadTopics keeps the recovery from saving an intent that it cannot finish. The rows that go Ahead cannot wait
// for their topic in the dead-letter topic, as others do.
func (e *executor) requireAheadTopics() error {
	missing := slices.DeleteFunc(slices.Clone(e.gap.missingTopics), func(topic string) bool {
		return !e.gap.selector.AheadTopics[topic] || slices.Contains(e.deleted.all(), topic)
	})
	areSkipped := e.mode.confirmed && e.skipsRejected(e.gap.diagnosis) && !e.cfg.MayPark()
	if len(missing) == 0 || e.cfg.Kafka.CreateTopics || areSkipped {
		return nil
	}
	return fault.New(fault.CodeSetupNeeded, fault.ExitConfig, nil,
		fmt.Sprintf("topic %q does not exist, so its missing events cannot be published ahead of the parked ones", missing[0]),
		nothingChanged, rowsAreSafe, fault.Run("To create it and publish them, run this, without OUTBOXD_ON_REJECT=skip:", e.commandWith(e.Choices)))
}

// publishAhead publishes the rows that go Ahead, if there are any, and returns how many of them the tables still had.
//
// Say that a topic with the events 1 to 100 is deleted, that 101 to 110 are parked, and that the log has 111. Once the
// topic exists again, 1 to 100 must reach it although it is parked, while 111 must be parked behind 110. So 1 to 100 get
// an engine of their own, which the checkpoint tells to pass the parked entries (evidence.PublishingAhead).
func (e *executor) publishAhead(ctx context.Context) (found int64, _ error) {
	rows := e.gap.selector.Ahead
	if rows == 0 {
		return 0, nil
	}
	src, err := e.newSource()
	if err != nil {
		return 0, err
	}
	src.ReadTables = true
	src.Replaced = false // a row that was committed after the comparison follows the parked events
	if e.gap.intent.Automatic {
		src.required = rows
	}

	// An engine ends by itself only with the whole recovery. This one is stopped, so the checkpoint has its result.
	publishing, stop := context.WithCancel(ctx)
	defer stop()
	src.aheadSent = stop
	err = e.publishMissing(publishing, src)
	if allSent := publishing.Err() != nil && ctx.Err() == nil; err != nil && !allSent {
		return 0, err
	}
	return src.Planned(), e.endAhead(ctx)
}

// endAhead saves the checkpoint with which the engine of the remaining rows begins.
func (e *executor) endAhead(ctx context.Context) error {
	c, err := command.LoadCheckpoint(ctx, e.Store, e.cfg)
	if err != nil {
		return err
	}
	intent, err := ParseIntent(c.Position)
	if err != nil {
		return err
	}
	if !intent.tablesDone {
		return Interrupted(errAheadUnsaved)
	}
	state, err := evidence.Load(c)
	if err != nil {
		return err
	}
	c.Position = intent.Restarted().Position()
	state.Apply(evidence.PublishingAhead(false))
	state.SaveTo(&c, e.Store)
	return e.save(ctx, c)
}

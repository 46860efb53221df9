package carryover

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// rejectTrial returns a fault if a connector that only prints its events would adopt a slot that has been read. That is
// most likely a trial with the URL of a connector that is down, whose checkpoint is in a Kafka that the trial does not
// know. The slot would move past events that then never get there.
//
// Only the word resume consents. A choice whose last day has passed means the same, but was copied with the settings.
func (s Search) rejectTrial(ctx context.Context, own checkpoint.Checkpoint) error {
	p := s.Parts
	if own.Name != "" || !p.Prints() || p.Source.MySQL() || source.Start(p.Start) == source.StartResume {
		return nil
	}
	activity, err := s.activity(ctx)
	if err != nil || activity == database.NoActivity {
		return err
	}
	return startChoice(fmt.Sprintf("slot %q has been read before, but connector %q has no checkpoint in %s", p.Postgres.Slot, p.Name, p.Checkpoint),
		fault.Detail("The stdout sink would take the slot's events, and the connector that has read it would never get them."),
		nothingChanged,
		fault.Do("For a trial, set OUTBOXD_NAME=try, and unset any OUTBOXD_POSTGRES_SLOT."),
		fault.Do("If the slot is this connector's and its checkpoint is lost, set OUTBOXD_START=resume."))
}

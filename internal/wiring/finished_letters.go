package wiring

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
)

// FinishedLettersHint tells an administrator how to delete the dead letters that deadletter.Log.Finished finds. It is
// empty if there are none.
func (p *Parts) FinishedLettersHint(ctx context.Context, load func() (checkpoint.Checkpoint, error)) (fault.Advice, error) {
	if !p.MayPark() {
		return fault.Advice{}, nil
	}
	finished, err := p.NewDeadLetters().Finished(ctx, load)
	if err != nil || finished.Letters == 0 {
		return fault.Advice{}, err
	}
	hint := fault.Run("To delete them, have an administrator of Kafka run:", p.Cluster().DeleteRecordsCommand(p.DeadLetterTopic, 0, finished.Before))
	if finished.More {
		hint = fault.Join(hint, fault.Do("There may be more, so look again afterwards."))
	}
	hint.Found = fmt.Sprintf("topic %q keeps the payloads of finished dead letters that are older than a week: %d", p.DeadLetterTopic, finished.Letters)
	return hint, nil
}

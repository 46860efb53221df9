package verify

import (
	"cmp"
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/components"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/retry"
	"github.com/outboxd/outboxd/source"
)

// connectorProgress gives a running connector time to pass the listed rows, then
// validates its checkpoint as a start would.
func (v *verifier) connectorProgress(ctx context.Context, db components.Database, lister source.Lister) (checkpoint.Checkpoint, compare.Progress) {
	s := components.NewStore(v.cfg, v.log)
	defer func() { _ = s.Close() }()
	saved, p, err := v.awaitCheckpoint(ctx, s, lister)
	if err == nil {
		err = command.ValidatePosition(ctx, s, db, saved.Position)
		p.Lost = fault.Is(err, fault.CodePositionLost)
	}
	switch {
	case fault.ExitCode(err) == fault.ExitPosition:
		p.CaughtUp, p.Unusable = false, err.Error()
	case errors.Is(err, checkpoint.ErrNone):
		p.Unknown = "there is no checkpoint in " + v.cfg.Checkpoint.String()
	case err != nil:
		p.Unknown = "the checkpoint could not be validated: " + err.Error()
	case saved.Refused != nil && saved.Refused.Behind != "":
		p.Unusable = "publishing stopped at " + saved.Refused.ID + ": " + saved.Refused.Reason
	}
	return saved, p
}

// awaitCheckpoint polls the store until the checkpoint reaches the current end of the log, or time is up.
func (v *verifier) awaitCheckpoint(ctx context.Context, s checkpoint.Store, lister source.Lister) (saved checkpoint.Checkpoint, p compare.Progress, err error) {
	mark, markErr := lister.Mark(ctx)
	if markErr != nil {
		v.log.Debug("cannot query the end of the log", zap.Error(markErr))
	}
	positions := 0
	for began := time.Now(); ; _ = retry.Sleep(ctx, command.PollInterval) {
		now, err := command.LoadCommitted(ctx, s)
		if err != nil || now.Intent() {
			_ = retry.Sleep(ctx, v.Wait-time.Since(began)) // another relay may be delivering
			return saved, p, cmp.Or(err, checkpoint.ErrNone)
		}
		if now.Position != saved.Position {
			positions++
		}
		// A connector without a backlog may finish one save that began before the mark; its next passes it.
		saved, p.SavedAt, p.Backlog = now, now.SavedAt, positions > 2 || now.Refused != nil
		if markErr == nil {
			p.CaughtUp, _ = lister.Passed(saved.Position, mark) // command.ValidatePosition reports an unreadable position
		}
		if p.CaughtUp || time.Since(began) > max(command.OpenTransactionWait, v.Wait) || ctx.Err() != nil {
			return saved, p, ctx.Err()
		}
	}
}

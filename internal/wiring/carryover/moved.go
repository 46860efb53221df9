package carryover

import (
	"context"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/wiring"
)

// findMoved is for a connector without a saved position in its configured store. It returns a fault if another store
// has a checkpoint with the connector's name.
func findMoved(ctx context.Context, p *wiring.Parts, stores []otherStore) error {
	from, saved, err := newest(ctx, stores, checkpoint.Checkpoint{})
	if err != nil || from == nil {
		return err
	}
	headline := fmt.Sprintf("connector %q has no checkpoint in %s, but saved one in %s at %s",
		p.Name, p.Checkpoint, from.Checkpoint, saved.SavedAt.Format(time.RFC3339))
	return startChoice(headline,
		fault.Detail("OUTBOXD_CHECKPOINT, OUTBOXD_DELIVERY or OUTBOXD_SINK has changed."),
		ifAnotherMariaDB(saved.Position, "set another OUTBOXD_NAME"),
		copyFix(p, from, ""))
}

// findNewer returns a fault if another store has a later checkpoint than own, the one in the configured store. That
// happens if the connector used store A, moved to B, and is now configured with A again.
func findNewer(ctx context.Context, p *wiring.Parts, own checkpoint.Checkpoint, stores []otherStore) error {
	// A failed search does not prevent the start, because starting from an older checkpoint loses no event.
	from, saved, _ := newest(ctx, stores, own)
	if from == nil {
		return nil
	}
	if isMariaDB(saved.Position) {
		// MariaDB's GTIDs do not identify a server, so the newer checkpoint may be another server's. One server cannot
		// lose a later position while an earlier one is valid. So if the newer checkpoint is invalid here and our own
		// is valid, the newer one is from elsewhere.
		if validate(ctx, from, saved.Position) != nil && validate(ctx, p, own.Position) == nil {
			return nil
		}
	}
	return startChoice(
		fmt.Sprintf("connector %q has a newer checkpoint in %s than in %s", p.Name, from.Checkpoint, p.Checkpoint),
		fault.Detail("OUTBOXD_CHECKPOINT or OUTBOXD_DELIVERY has changed."),
		copyFix(p, from, " --yes"))
}

// copyFix says what to do about a checkpoint that is saved in the store of from. flags is appended to the suggested
// copy command.
func copyFix(p, from *wiring.Parts, flags string) fault.Advice {
	fix := fault.Join(
		fault.Run("To carry it over, run:", "outboxd checkpoint copy --from "+storeWord(from)+flags),
		fault.Run("If it is obsolete, run:", deleteCommand(from)))
	switch {
	case p.Prints() && from.Checkpoint.Topic != "":
		return fault.Join(fault.Do("To print events while that connector goes on publishing them to Kafka, set another OUTBOXD_NAME."), fix)
	case p.PublishesToKafka() && from.Checkpoint.Path != "":
		return fault.Join(fix, fault.Do("It is obsolete if it was saved with OUTBOXD_SINK=stdout, because those events are not in Kafka."))
	}
	return fix
}

// newest returns the connector's latest checkpoint in stores. found is a copy of p that names the store with that
// checkpoint. It is nil if none was saved later than own, which may be zero.
func newest(ctx context.Context, stores []otherStore, own checkpoint.Checkpoint) (found *wiring.Parts, latest checkpoint.Checkpoint, _ error) {
	latest = own
	for _, other := range stores {
		if other.err != nil {
			return nil, latest, fmt.Errorf("look for the connector's earlier state: %w", other.err)
		}
		isCopyOfOwn := other.saved.Position == own.Position
		if isCopyOfOwn || !other.saved.SavedAt.After(latest.SavedAt) {
			continue
		}
		ours, err := onThisServer(ctx, other.parts, other.saved.Position)
		if err != nil {
			return nil, latest, err
		}
		if ours {
			found = other.parts
			latest = other.saved
		}
	}
	return found, latest, nil
}

// storeWord returns p's store as an argument for a shell command.
func storeWord(p *wiring.Parts) string { return cmdline.ShellWord(p.Checkpoint.String()) }

// deleteCommand returns the command that deletes the checkpoint in p's store.
func deleteCommand(p *wiring.Parts) string {
	settings := "OUTBOXD_CHECKPOINT=" + storeWord(p)
	if p.Delivery == config.ExactlyOnce && p.Checkpoint.Path != "" {
		settings += " OUTBOXD_DELIVERY=at-least-once" // otherwise a file is rejected
	}
	return settings + " outboxd checkpoint delete"
}

// Package carryover finds state that a changed setting has left behind, so that a connector does not look new by
// accident.
//
// These settings decide where a connector looks for its state:
//
//   - OUTBOXD_CHECKPOINT, OUTBOXD_DELIVERY and OUTBOXD_SINK select the checkpoint's store.
//   - OUTBOXD_NAME names the checkpoint. If it is unset, the name is derived from the first table or from the prefix of
//     logical messages, so changing those renames the checkpoint too.
//   - OUTBOXD_DEAD_LETTER_TOPIC holds the parked events.
//
// The slot and the publication need no search, because the saved position names them.
//
// The package also detects the reverse: a copied environment that leads to the checkpoint or the slot of another
// connector with the same name. Neither may continue from the other's checkpoint, or overwrite it.
//
// [Check] runs all the searches. Throughout, c configures the connector that is starting. Another store, or the
// connector under a former name, is represented by a changed copy of c. Topics and files that may hold a checkpoint are
// guessed from their names.
package carryover

import (
	"cmp"
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
)

// What a command reports after a temporary error of Check.
const (
	SearchFailed = "could not look for an earlier checkpoint"
	SearchFix    = "Check that the database and the brokers are reachable, then try again."
)

// A Warner reports a finding that may be intended.
type Warner func(found, fix string)

// WarnIn returns a Warner that logs.
func WarnIn(log *zap.Logger) Warner {
	return func(found, fix string) {
		log.Warn("another connector publishes the same table", zap.String("found", found), zap.String("fix", fix))
	}
}

// Check returns a *fault.Error if the connector would start with another's state, or without its own. own is the
// checkpoint in the configured store, or zero. Any other error is temporary. Check changes nothing.
func Check(ctx context.Context, c *config.Config, own checkpoint.Checkpoint, warn Warner) error {
	if err := CheckOwner(ctx, c, own.Position); err != nil {
		return err
	}
	if err := CheckElsewhere(ctx, c, own, warn); err != nil {
		return err
	}
	if own.Name == "" { // not even an intent is saved
		return findLost(ctx, c)
	}
	return nil
}

// CheckElsewhere is the part of Check that looks for state that the connector has in another store or under another
// name.
func CheckElsewhere(ctx context.Context, c *config.Config, own checkpoint.Checkpoint, warn Warner) error {
	if own.Position != "" {
		if err := findNewer(ctx, c, own); err != nil {
			return err
		}
		return findDeadLetters(ctx, c, own.Parked)
	}

	// findMoved also searches checkpoint files. So it runs even if the topics cannot be listed, and its finding takes
	// precedence over that error.
	topics, listErr := checkpointTopics(ctx, c)
	if err := cmp.Or(findMoved(ctx, c, topics), listErr); err != nil {
		return err
	}
	return findRenamed(ctx, c, topics, warn)
}

// CheckMoved is the part of Check that looks for the connector's checkpoint in other stores, if the configured one has
// none.
func CheckMoved(ctx context.Context, c *config.Config) error {
	topics, listErr := checkpointTopics(ctx, c)
	return cmp.Or(findMoved(ctx, c, topics), listErr)
}

// startChoice returns the fault for a start that would abandon state. found is a format for args.
func startChoice(fix, found string, args ...any) error {
	return fault.Config(fault.CodeStartChoice, "Nothing is lost. "+fix, nil, found, args...)
}

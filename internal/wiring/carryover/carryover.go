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
// [Search.Check] runs all the searches. It reads the [Traces] in Kafka and in files, and asks the database which of them
// are this connector's. Any number of other connectors may share the servers, so both steps first rule those out in
// bulk. What remains is loaded and examined one by one, and only that leads to a fault.
//
// Throughout, p is the connector that is starting. Another store, or the connector under a former name, is represented
// by a changed copy of p. Topics and files that may hold a checkpoint are guessed from their names.
package carryover

import (
	"cmp"
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/ahead"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source/database"
)

// A Warner reports a finding that may be intended. fix is a sentence without a command.
type Warner func(found, fix string)

// WarnIn returns a Warner that logs.
func WarnIn(log *zap.Logger) Warner {
	return func(found, fix string) {
		log.Warn("another connector publishes the same table", zap.String("found", found), zap.String("fix", fix))
	}
}

// Search looks for the state of a connector. It changes nothing.
type Search struct {
	Parts *wiring.Parts
	// DB is the connector's database, which nothing else may use during a call. If it is nil, one is built.
	DB database.Database
}

// Check returns a *fault.Error if the connector would start with another's state, or without its own. own is the
// checkpoint in the configured store, or zero. Any other error is temporary.
func (s Search) Check(ctx context.Context, own checkpoint.Checkpoint, warn Warner) error {
	steps, ctx := ahead.NewGroup(ctx)
	defer steps.Close()
	return s.CheckWith(ctx, own, ahead.Start(steps, func() Traces { return ReadTraces(ctx, s.Parts, own) }), warn)
}

// CheckWith is Check for a caller that has started ReadTraces for own already. awaitTraces returns its result.
func (s Search) CheckWith(ctx context.Context, own checkpoint.Checkpoint, awaitTraces func() Traces, warn Warner) error {
	// The database is asked first, while the traces are being read.
	if err := s.CheckOwner(ctx, own.Position); err != nil {
		return err
	}
	var otherCluster error
	if mayBeLost(s.Parts, own) {
		otherCluster = s.findOtherCluster(ctx)
	}

	traces := awaitTraces()
	if err := s.findElsewhere(ctx, own, traces, warn); err != nil {
		return err
	}
	if err := s.rejectTrial(ctx, own); err != nil {
		return err
	}
	return unlessDeleted(ctx, s.Parts, cmp.Or(traces.forgottenLetters, otherCluster))
}

// CheckElsewhere is the part of Check that looks for state that the connector has in another store or under another
// name.
func (s Search) CheckElsewhere(ctx context.Context, own checkpoint.Checkpoint, warn Warner) error {
	return s.findElsewhere(ctx, own, readElsewhere(ctx, s.Parts, own), warn)
}

// CheckMoved is the part of Check that looks for the connector's checkpoint in other stores, if the configured one has
// none.
func (s Search) CheckMoved(ctx context.Context) error {
	traces := readElsewhere(ctx, s.Parts, checkpoint.Checkpoint{})
	return cmp.Or(findMoved(ctx, s.Parts, traces.stores), traces.listErr)
}

func (s Search) findElsewhere(ctx context.Context, own checkpoint.Checkpoint, traces Traces, warn Warner) error {
	if own.Position != "" {
		return cmp.Or(findNewer(ctx, s.Parts, own, traces.stores), traces.movedLetters)
	}
	// findMoved also searches checkpoint files. So it runs even if the topics cannot be listed, and its finding takes
	// precedence over that error.
	if err := cmp.Or(findMoved(ctx, s.Parts, traces.stores), traces.listErr); err != nil {
		return err
	}
	return s.findRenamed(ctx, traces, warn)
}

// source returns DB, or else a new one.
func (s Search) source() (database.Database, error) {
	if s.DB != nil {
		return s.DB, nil
	}
	return sourceFor(s.Parts, "")
}

var (
	nothingLost    = fault.Risk("Nothing is lost.")
	nothingChanged = fault.Detail("Nothing was changed.")
)

// startChoice returns the fault for a start that would abandon state.
func startChoice(headline string, parts ...fault.Advice) error {
	return fault.New(fault.CodeStartChoice, fault.ExitConfig, nil, headline, nothingLost, fault.Join(parts...))
}

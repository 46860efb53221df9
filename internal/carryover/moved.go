package carryover

import (
	"context"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/cmdline"
	"github.com/outboxd/outboxd/internal/config"
)

// findMoved returns a fault if another store has a checkpoint with the connector's name.
func findMoved(ctx context.Context, c *config.Config, topics []string) error {
	var stores []*config.Config
	for _, topic := range topics {
		stores = append(stores, inStore(c, topic, ""))
	}
	for _, path := range checkpointFiles(c) {
		stores = append(stores, inStore(c, "", path))
	}
	from, savedAt, err := newest(ctx, c, stores, checkpoint.Checkpoint{})
	if from == nil {
		return err
	}
	fix := fmt.Sprintf("To carry it over, run `outboxd checkpoint copy --from %s`. If it is obsolete, run `%s`.", storeWord(from), deleteCommand(from))
	switch {
	case c.Sink == "stdout" && from.Checkpoint.Topic != "":
		fix = "To print events while that connector goes on publishing them to Kafka, set another OUTBOXD_NAME. " + fix
	case c.Sink == "kafka" && from.Checkpoint.Path != "":
		fix += " It is obsolete if it was saved with OUTBOXD_SINK=stdout, because those events are not in Kafka."
	}
	return startChoice(fix, "connector %q has no checkpoint in %s, but saved one in %s at %s: OUTBOXD_CHECKPOINT, OUTBOXD_DELIVERY or OUTBOXD_SINK has changed",
		c.Name, c.Checkpoint, from.Checkpoint, savedAt.Format(time.RFC3339))
}

// findNewer returns a fault if the connector has moved to a default topic since own was saved, and a setting now leads
// back. It runs at every start, so it reads only those two topics, and only a fault is an error.
func findNewer(ctx context.Context, c *config.Config, own checkpoint.Checkpoint) error {
	if c.Checkpoint.Topic == "" {
		return nil
	}
	stores := []*config.Config{inStore(c, config.DefaultCheckpointTopic, ""), inStore(c, config.DefaultCheckpointTopic+"."+c.Name, "")}
	from, _, _ := newest(ctx, c, stores, own) // starting from an older checkpoint loses no event
	if from == nil {
		return nil
	}
	return startChoice(fmt.Sprintf("To carry it over, run `outboxd checkpoint copy --from %s --yes`. If it is obsolete, run `%s`.", storeWord(from), deleteCommand(from)),
		"connector %q has a newer checkpoint in %s than in %s: OUTBOXD_CHECKPOINT or OUTBOXD_DELIVERY has changed", c.Name, from.Checkpoint, c.Checkpoint)
}

// newest returns the one of the other stores that has the connector's latest checkpoint, or nil if none is later than own.
func newest(ctx context.Context, c *config.Config, stores []*config.Config, own checkpoint.Checkpoint) (found *config.Config, latest time.Time, _ error) {
	latest = own.SavedAt
	for _, other := range stores {
		if other.Checkpoint.String() == c.Checkpoint.String() {
			continue
		}
		saved, err := load(ctx, other)
		if holdsNothing(saved, err) {
			continue
		}
		if err != nil {
			return nil, latest, fmt.Errorf("look for the connector's earlier state: %w", err)
		}
		if !saved.SavedAt.After(latest) || saved.Position == own.Position {
			continue
		}
		ours, err := onThisServer(ctx, other, saved.Position)
		if err != nil {
			return nil, latest, err
		}
		if ours {
			found, latest = other, saved.SavedAt
		}
	}
	return found, latest, nil
}

func storeWord(c *config.Config) string { return cmdline.ShellWord(c.Checkpoint.String()) }

// deleteCommand returns the command that deletes the checkpoint in c's store.
func deleteCommand(c *config.Config) string {
	settings := "OUTBOXD_CHECKPOINT=" + storeWord(c)
	if c.Delivery == config.ExactlyOnce && c.Checkpoint.Path != "" {
		settings += " OUTBOXD_DELIVERY=at-least-once" // otherwise a file is rejected
	}
	return settings + " outboxd checkpoint delete"
}

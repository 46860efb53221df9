package ops

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/replay"
	"github.com/outboxd/outboxd/internal/client/schemaregistry"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

// Replay publishes delivered rows again. The results are those of replay.Run.
func Replay(ctx context.Context, p *wiring.Parts, o replay.Options, log *zap.Logger) (*replay.Report, error) {
	if err := validateReplay(p.Config, o.ToTopic); err != nil {
		return nil, err
	}
	p.RecallColumns(ctx)
	selected := p
	if o.Table != "" {
		only, err := p.WithTable(o.Table)
		if err != nil {
			return nil, fault.Config(fault.CodeConfig, "Pass a name or an alias from OUTBOXD_TABLES.", nil, "replay: --table %v", err)
		}
		selected = p.For(only)
	}
	encoder, err := p.NewEncodingRouter(schemaregistry.Options{EarlierVersions: true, Log: zap.NewNop()})
	if err != nil {
		return nil, err
	}

	serverZones := sync.OnceValues(func() ([]*time.Location, error) { // there may be thousands of tenants
		db, err := p.NewDatabase(nil, log)
		if err != nil {
			return nil, err
		}
		return db.ServerZones(ctx)
	})

	return replay.Run(ctx, p.Config, replay.Connector{
		Open: func() (database.TableReader, error) { return selected.NewDatabase(nil, log) },
		Clocks: func(ctx context.Context) (map[string]creation.Clock, error) {
			return selected.CreationClocks(ctx, zap.NewNop()) // the listing logs which zones are assumed
		},
		Prove: func(ctx context.Context, watch func([]source.Row)) (*evidence.Proof, error) {
			prover, err := p.NewWatchedProver(watch, log)
			if err != nil {
				return nil, err
			}
			defer prover.Close() //nolint:errcheck // the store was only read
			return prover.Prove(ctx)
		},
		Purged: func(ctx context.Context) checkpoint.PurgeNote {
			store := p.NewStore(log)
			defer store.Close() //nolint:errcheck // it was only read
			note, _ := store.LoadPurgeNote(ctx)
			if age := p.Maintenance.PurgeAfter; age != nil && note.Cutoff.IsZero() && !note.At.IsZero() {
				note.Cutoff = time.Now().Add(-*age) // continuous purging notes no cutoff
			}
			return note
		},
		ServerZones: func(context.Context) ([]*time.Location, error) { return serverZones() },
		Today:       p.Today(),
		Encoder:     encoder,
		Sink:        p.SinkConfig(),
	}, o, log)
}

// validateReplay checks that the connector can replay, and that toTopic, unless it is "", may receive events.
func validateReplay(c *config.Config, toTopic string) error {
	if !c.PublishesToKafka() {
		return fault.Config(fault.CodeConfig, "Set OUTBOXD_SINK=kafka and OUTBOXD_KAFKA_BROKERS.", nil,
			"replay publishes to Kafka, but the sink is %s", c.Sink)
	}
	if len(c.Tables) == 0 {
		return fault.Config(fault.CodeConfig, "Copy the records from their topic instead.", nil,
			"replay reads outbox rows, but this connector publishes only logical messages")
	}
	if toTopic == "" {
		return nil
	}

	const fix = "Pass an event topic to --to-topic."
	switch {
	case !kafka.ValidTopicName(toTopic):
		return fault.Config(fault.CodeConfig, "Use 1 to 249 letters, digits, dots, underscores and hyphens.", nil,
			"--to-topic %.300q is not a valid topic name", toTopic)
	case toTopic == c.Checkpoint.Topic, config.IsDefaultCheckpointTopic(toTopic):
		return fault.Config(fault.CodeConfig, fix, nil, "%q is a checkpoint topic", toTopic)
	case toTopic == c.DeadLetterTopic:
		return fault.Config(fault.CodeConfig, fix, nil, "%q is the dead-letter topic", toTopic)
	}
	return nil
}

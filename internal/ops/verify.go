package ops

import (
	"cmp"
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/verify"
	"github.com/outboxd/outboxd/internal/wiring"
)

// Verify compares the connector's topics with the outbox rows or, if o.Against is set, with another relay's topics.
func Verify(ctx context.Context, p *wiring.Parts, o verify.Options, log *zap.Logger) (compare.Report, error) {
	if !p.PublishesToKafka() {
		return compare.Report{}, fault.Config(fault.CodeConfig, "Set OUTBOXD_SINK=kafka and OUTBOXD_KAFKA_BROKERS.", nil,
			"verify reads Kafka topics, but the sink is %s", p.Sink)
	}
	p.RecallColumns(ctx)
	db, err := p.NewDatabase(nil, log)
	if err != nil {
		return compare.Report{}, err
	}
	if o.Against == "" {
		wiring.WarnUnlessCurrent(ctx, db, log)
	}
	store := p.NewStore(log)
	defer store.Close() //nolint:errcheck // it was only read
	withTopic := *p.Config
	withTopic.DeadLetterTopic = cmp.Or(o.DeadLetter, p.DeadLetterTopic)

	return verify.Run(ctx, p.Config, verify.Connector{
		DB:          db,
		Store:       store,
		Kafka:       p.Topics(),
		DeadLetters: p.For(&withTopic).NewDeadLetters(),
		Today:       p.Today(),
	}, o)
}

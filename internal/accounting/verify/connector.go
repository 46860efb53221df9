package verify

import (
	"cmp"
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/ownership"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/wiring/components"
	"github.com/outboxd/outboxd/source"
)

// connector is everything outside the process that verify reads.
type connector struct {
	db interface {
		source.Lister
		evidence.Log
	}
	tenants     tenant.Source // nil without table patterns
	store       capability.Store
	topics      collect.Topics
	deadLetters *optionalDeadLetters
	// tablesAddedSince returns the entries of OUTBOXD_TABLES that were added after a position was saved.
	tablesAddedSince func(source.Position) []string
	// mayBeRunning reports false if the server shows that no instance reads its log.
	mayBeRunning func(context.Context) bool
	// warnUnlessCurrent logs it if the tables lack the application's latest commits.
	warnUnlessCurrent func(context.Context)
}

// connect returns the configured connector, without opening a connection yet. deadLetters, unless it is "", replaces
// the configured dead-letter topic. The caller closes the store.
func connect(c *config.Config, deadLetters string, log *zap.Logger) (connector, error) {
	db, err := components.NewSource(c, c.Source.Login, nil, log) // nil: no validation of the tables' columns
	if err != nil {
		return connector{}, err
	}
	withTopic := *c
	withTopic.DeadLetterTopic = cmp.Or(deadLetters, c.DeadLetterTopic)
	return connector{
		db:      db,
		tenants: db.Capabilities().Tenants,
		store:   components.NewStore(c, log),
		topics:  collect.ConnectTopics(c),
		deadLetters: &optionalDeadLetters{
			DeadLetters: components.NewDeadLetters(&withTopic),
			topic:       withTopic.DeadLetterTopic,
		},
		tablesAddedSince: func(at source.Position) []string {
			return db.Capabilities().Capture.Compare(at).Added
		},
		mayBeRunning: func(ctx context.Context) bool {
			activity, err := db.Capabilities().Ownership.Activity(ctx)
			return err != nil || activity == ownership.Reading
		},
		warnUnlessCurrent: func(ctx context.Context) { components.WarnUnlessCurrent(ctx, db, log) },
	}, nil
}

// optionalDeadLetters tolerates a dead-letter topic that ACLs prevent reading.
type optionalDeadLetters struct {
	evidence.DeadLetters
	topic  string
	denied bool
}

// ParkedEvents implements evidence.DeadLetters. If the topic is denied, it reports every entry as incomplete.
func (l *optionalDeadLetters) ParkedEvents(
	ctx context.Context,
	entries []checkpoint.Parked,
	visit func(table string, id []byte),
) (incomplete []string, err error) {
	incomplete, err = l.DeadLetters.ParkedEvents(ctx, entries, visit)
	if !fault.Is(err, fault.CodeGrantMissing) {
		return incomplete, err
	}
	l.denied = true
	for _, e := range entries {
		incomplete = append(incomplete, e.ID)
	}
	return incomplete, nil
}

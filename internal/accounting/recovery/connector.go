package recovery

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/reusedids"
	"github.com/outboxd/outboxd/internal/accounting/verify"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

// Connector is everything outside the process that a recovery uses.
type Connector struct {
	DB       database.Database
	Mappings *routing.Mappings // of the tables that DB has validated
	Store    checkpoint.Store
	Kafka    collect.Topics
	ACLs     kafkaconn.Cluster // only to ask for permissions, and to print the commands that grant them
	Letters  Letters
	Today    evidence.Today

	// Borrow makes DB give the signal database.Borrowing whenever it acquires the lease from now on.
	Borrow func()

	// The other functions open connections of their own.

	// CheckOwner fails if the position is another connector's.
	CheckOwner func(ctx context.Context, at source.Position) error
	// CheckElsewhere fails if a changed setting has left the connector's state in another store or under another name.
	CheckElsewhere func(ctx context.Context, saved checkpoint.Checkpoint) error
	// CheckCluster fails if a changed setting has left the connector's state in another Kafka cluster.
	CheckCluster func(context.Context) error
	// CreationClocks returns, by table, how to convert an instant to a value of the creation time column.
	CreationClocks func(context.Context) (map[string]creation.Clock, error)
	// Bypassed returns the tables with rows that never passed through the log, and so were never published.
	Bypassed func(ctx context.Context, at checkpoint.Checkpoint) ([]string, error)
	// Lister returns a database that has only one of the tables.
	Lister func(table string) (database.TableReader, error)
	// AddColumns is as in pipeline.Config. It may be nil.
	AddColumns func(context.Context, []source.Row) error
	// Verify compares the tables with Kafka, as `outboxd verify` does. It needs no lease.
	Verify func(context.Context, verify.Options) (compare.Report, error)
	// CheckRetention returns a refusal if Kafka could delete a record before it is consumed.
	CheckRetention func(context.Context, *sink.Message) *sink.Refusal
	// Creator creates the topics that were deleted.
	Creator TopicCreator
	// Fence ends the transaction of a previous producer, so that the topics and the checkpoint are final.
	Fence func(context.Context) error
	// ReachOwner verifies that the maintenance user, which is expected to own the publication, reaches the same
	// database as the source.
	ReachOwner func(context.Context) error
	// RepairPublication repairs the Postgres publication as the maintenance user.
	RepairPublication func(context.Context) error
}

// Letters is the part of a deadletter.Log that a recovery uses.
type Letters interface {
	evidence.DeadLetters
	// Extend updates the checkpoint's parked entries with the letters that were written after it was saved.
	Extend(ctx context.Context, entries []checkpoint.Parked) ([]checkpoint.Parked, error)
	// Superseded visits the events that must be parked again, because a resend after a crash stopped short of them.
	Superseded(ctx context.Context, entries []checkpoint.Parked, visit func(table string, id []byte)) error
	// ReadableEvents visits the event of every letter. It is no error if the topic may not be read.
	ReadableEvents(ctx context.Context, visit func(table string, id []byte)) error
	// EventsUntil visits the events of the letters that were written no later than until.
	EventsUntil(ctx context.Context, until time.Time, visit func(table string, id []byte)) error
}

// IDChecker returns the check for reused ids, for a checkpoint's state.
func (c *Connector) IDChecker(cfg *config.Config, state *evidence.State, log *zap.Logger) *reusedids.Checker {
	return &reusedids.Checker{Config: cfg, Log: log, State: state, DB: c.DB, Lister: c.Lister, Kafka: c.Kafka}
}

// isPublishing reports whether an instance is known to be reading the log.
func (c *Connector) isPublishing(ctx context.Context) bool {
	activity, err := c.DB.Activity(ctx)
	return err == nil && activity == database.Reading
}

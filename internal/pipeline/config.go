package pipeline

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// Config configures an Engine. Schemas, DeadLetters, Transactions and Hooks are optional.
type Config struct {
	Name string // of the connector
	// Instance is the host and the address with which the engine signs its saves. If it is zero, they are not signed.
	Instance checkpoint.Instance
	Source   database.Source
	// Positions are those of Source. They are nil for the source of a recovery, whose positions are not the database's.
	Positions database.Positions
	// Standstill is that of database.MySQL. It may be nil.
	Standstill func() *database.Standstill
	// OpenSink creates a sink. It is called again after a sink has failed, and may run concurrently with Source.Open.
	OpenSink func(ctx context.Context) (sink.Sink, error)

	// Store holds the checkpoint. While the engine holds the lease, it calls it under that lease, so that a late
	// save cannot overwrite that of the next holder.
	Store checkpoint.Store
	// VerifyCheckpoint returns an error if the engine must not start from what it has loaded. If the store has no
	// checkpoint, found is false and loaded is zero. It may be nil.
	VerifyCheckpoint func(ctx context.Context, loaded checkpoint.Checkpoint, found bool) error
	// VerifyServer returns an error if the engine must not continue from a saved checkpoint on the server at which a
	// stream has just been opened. It is called before any row is read, and may be nil.
	VerifyServer func(ctx context.Context, saved checkpoint.Checkpoint) error
	// AdviseFirstStart may add to the advice in an error of Source.Begin. It may be nil.
	AdviseFirstStart func(error)
	// LedgerReady is called when a checkpoint has been loaded, again when its ledger has today's settings, and whenever
	// it is saved with other breaks. It must not block, and may be nil.
	LedgerReady func()
	// IgnoreOffsets means that a topic which loses records is not noticed.
	IgnoreOffsets bool
	// IgnoreRetention publishes even the events that a sink.RetentionChecker would reject.
	IgnoreRetention bool
	// AwaitChecks waits briefly for the checks that run beside the startup. It is called when the sink and the stream are
	// open, before any row is read. It may be nil.
	AwaitChecks func(context.Context)
	// VerifyInstance returns a fault if a different connector uses this one's name. It is called before the engine
	// stands by, and during a first start. It must not use Source or Store, and may be nil.
	VerifyInstance func(ctx context.Context) error

	// AddColumns extends rows in place by the columns that they predate, before anything else sees them. It may be nil.
	AddColumns func(context.Context, []source.Row) error
	// Route appends one message per row to dst. At an unroutable row it returns the messages so far and an error that
	// wraps a *sink.Refusal. No other error rejects the row.
	Route    func(rows []source.Row, dst []sink.Message) ([]sink.Message, error)
	Schemas  *Schemas       // nil if Route needs none
	Start    source.Start   // where a connector without a checkpoint begins; may have a last day
	OnReject parking.Policy // what happens to an event that cannot be published
	// MaxDelay is how long the stream waits for an event that Route rejects as not due, before OnReject applies.
	MaxDelay time.Duration
	// Filter reports whether a row is an event. Other rows are passed over without being routed. It may be nil.
	Filter func(*source.Row) bool
	// IDs is nil if an event may be published under the id of an earlier one.
	IDs IDGuard

	// Mappings returns, by table, the settings that identify and select its rows, for the ledger to record. It is
	// called once the lease is held, and may be nil.
	Mappings func() map[string]evidence.Mapping
	// Validated returns those tables, and Today says how they are published. Both may be zero.
	Validated func() []*source.Table
	Today     evidence.Today
	// Counted names the columns by which rows are counted in the tally. If it is nil, there is no tally.
	Counted evidence.ColumnsFunc
	// Published names the columns that EventID.Content covers. It may be nil.
	Published evidence.PublishedFunc
	// Tables compares the outbox tables with what the engine has read. It may be nil.
	Tables *evidence.Tables

	// Inspect verifies that the stored checkpoint is this connector's, validates its position, and compares its tables
	// with the configured ones. It needs no lease, and runs beside the engine while that is a standby or paused. It may
	// be nil.
	Inspect func(context.Context) (database.TableChanges, error)
	// CheckStandby returns a fault if this instance could not publish where the active one can, and any other error if
	// it cannot tell. It runs after Inspect while the engine is a standby. It may be nil.
	CheckStandby func(context.Context) error
	// KeepWarm keeps the connections open that a takeover will need, until its context ends, and reports every few
	// seconds whether Kafka responds. It runs while the engine is a standby, so it must neither write nor fence. It must
	// not use Source or Store, and may be nil.
	KeepWarm func(ctx context.Context, report func(error))
	// SinkOutage returns an error while no broker responds to an engine that has the given status. It must not block. If
	// it is nil, the engine neither gives way to a standby nor lends the lease.
	SinkOutage func(Status) error
	// HoldOnStop keeps Run from returning on a lost position or a rejected event. The engine enters Held instead, and
	// retries periodically and on Resume.
	HoldOnStop bool
	// Recoverer repairs a lost position. If it is nil, that is an unrecoverable error.
	Recoverer Recoverer
	// IgnorePause publishes although the checkpoint records a pause, and keeps that record.
	IgnorePause bool
	// AdoptTables adds a table that the ledger does not know yet, by recording its current rows as unverified.
	AdoptTables bool
	// Recovering allows a checkpoint that holds an unfinished recovery (source.RecoveryKind) in place of a log
	// position. Source must understand that kind.
	Recovering bool
	// RecycleBatches reuses the memory of rows and messages once they are acknowledged. Neither the sink nor Route may
	// refer to them after that.
	RecycleBatches bool

	// DeadLetters stores parked events. It may be nil only if nothing can be parked.
	DeadLetters      parking.Log
	MaxParkedEntries int // maximum number of parked aggregates, topics and events without a key

	BufferEvents        int           // maximum events read but not acknowledged
	BufferBytes         int64         // the same limit in bytes
	CheckpointInterval  time.Duration // maximum time between delivery and save
	CheckpointMaxEvents int           // maximum events delivered but not saved
	DrainTimeout        time.Duration // how long a stop waits for events in flight
	StartTimeout        time.Duration // time limit for startup; 0 means none

	// Transactions enables exactly-once delivery. The sink must be a sink.Committer.
	Transactions *Transactions

	Hooks Hooks
	Log   *zap.Logger

	feed *Feed // set by NewFeed; may be nil
}

func (c *Config) addColumns(ctx context.Context, rows []source.Row) error {
	if c.AddColumns == nil {
		return nil
	}
	return c.AddColumns(ctx, rows)
}

// fetchSchema makes one attempt to get the schema whose absence made Route fail with routeErr.
func (c *Config) fetchSchema(ctx context.Context, routeErr error) error {
	if c.Schemas == nil { // Route uses no schemas, so it failed for another reason
		return fmt.Errorf("route: %w", routeErr)
	}
	return c.Schemas.Fetch(ctx, routeErr)
}

// routeParked routes a row from the dead-letter topic, and fetches the schemas that it needs. It does not wait out an
// outage of the registry, because the event can stay parked in that topic.
func (c *Config) routeParked(ctx context.Context, row source.Row) (*sink.Message, error) {
	rows := []source.Row{row}
	if err := c.addColumns(ctx, rows); err != nil {
		return nil, err
	}
	for {
		messages, err := c.Route(rows, nil)
		if err == nil {
			return &messages[0], nil
		}
		if asRefusal(err) != nil {
			return nil, err
		}
		if err := c.fetchSchema(ctx, err); err != nil {
			return nil, err
		}
	}
}

// routeUnencoded returns a function that routes without the schemas, which may have changed or be unavailable.
func (c *Config) routeUnencoded() routeFunc {
	if c.Schemas == nil {
		return c.Route
	}
	return c.Schemas.RouteUnencoded
}

// Schemas supplies the schemas with which Route encodes payloads. Route never waits for one; it returns an error.
type Schemas struct {
	// RowsRead is called before newly read rows are routed, because they may be newer than the cached schemas.
	RowsRead func()
	// Fetch gets the schema that Route lacked when it returned the error cause. If Fetch returns a *fault.Error, that
	// says what the row still waits for.
	Fetch func(ctx context.Context, cause error) error
	// RouteUnencoded is like Route but leaves the payloads as they are, so it needs no schema.
	RouteUnencoded func(rows []source.Row, dst []sink.Message) ([]sink.Message, error)
}

// Transactions configures exactly-once delivery, in which the checkpoint is written inside the sink's transactions.
type Transactions struct {
	Interval time.Duration // maximum time between a delivery and its commit
	Timeout  time.Duration // after which the brokers abort an open transaction
	// Records returns the Kafka records that save c. It omits those that are unchanged since the checkpoint that was
	// last loaded or passed to Saved.
	Records func(c checkpoint.Checkpoint) []sink.Message
	// Saved is called when the records of c are committed.
	Saved func(c checkpoint.Checkpoint)
	// Losses returns the loss note as the opening of the last sink has left it, or nil if that had no reason to look for
	// losses. It may be nil.
	Losses func() *evidence.Losses
}

// Hooks report measurements. Each may be nil. They must be fast and must not call the engine.
type Hooks struct {
	// Delivered counts n acknowledged events from one table to one topic.
	Delivered func(table, topic string, n int)
	// EventBytes receives the size of each event: key, value and headers.
	EventBytes func(size int)
	// Latency receives the time from commit to acknowledgement for the oldest event of each batch.
	Latency func(d time.Duration)
	// Restart counts a session that ended with a transient error. The reason is a metric label.
	Restart func(reason string)
	// Rejected counts an event that could not be published.
	Rejected func(reason string)
	// RejectedEvent receives a row that cannot be published, on every attempt. m is nil if the row is unroutable.
	RejectedEvent func(row source.Row, event checkpoint.Refused, m *sink.Message)
	// DeadLettered counts n events written to the dead-letter topic.
	DeadLettered func(n int)
}

// setDefaults replaces nil hooks with no-ops, except for EventBytes, which would cost a call per event.
func (h *Hooks) setDefaults() {
	if h.Delivered == nil {
		h.Delivered = func(string, string, int) {}
	}
	if h.RejectedEvent == nil {
		h.RejectedEvent = func(source.Row, checkpoint.Refused, *sink.Message) {}
	}
	defaultHook(&h.Latency)
	defaultHook(&h.Restart)
	defaultHook(&h.Rejected)
	defaultHook(&h.DeadLettered)
}

func defaultHook[T any](hook *func(T)) {
	if *hook == nil {
		*hook = func(T) {}
	}
}

// tenants returns nil unless the source follows a pattern.
func (c *Config) tenants() tenant.Source {
	if c.Positions == nil {
		return nil
	}
	return c.Positions.Tenants()
}

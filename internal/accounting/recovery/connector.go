package recovery

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/verify"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/internal/contract/sortkey"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/internal/wiring/components"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
)

// connector is everything outside the process that a recovery uses: the database, the checkpoint store and Kafka.
// connect builds it from the configuration, and tests can build one from fakes.
type connector struct {
	db interface {
		Database
		source.StartReporter
	}
	listSkimming capability.ListSkimming // lists rows like db
	listFirst    capability.ListFirst
	estimateRows capability.EstimateRows
	sortKey      func(table string) sortkey.Key // what db sorts a table's rows by
	idCounters   capability.ReadIDCounters
	// serverChanged is capability.Source.ServerChanged.
	serverChanged func(source.Position) bool
	tenants       tenant.Source // nil without patterns
	// horizon returns a Postgres transaction id before which all transactions have ended, and the OIDs of the tables
	// and their partitions. With those, a later listing can skip the old rows; see findLateRows. It is nil on MySQL.
	horizon func(context.Context) (xid uint32, relations []uint32, err error)
	// snapshotLoss is capability.Source.SnapshotLoss. It may be nil.
	snapshotLoss func(context.Context, source.Position) (string, error)

	mappings *routing.Mappings // by table, the settings that identify and select its rows
	store    capability.Store  // holds the checkpoint
	topics   collect.Topics    // reads the events' topics
	letters  letters
	surroundings
}

// letters is the part of a deadletter.Log that a recovery uses.
type letters interface {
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

// surroundings holds the operations of a recovery that open connections of their own.
type surroundings interface {
	// checkOwner fails if the position is another connector's.
	checkOwner(ctx context.Context, at source.Position) error
	// checkElsewhere fails if a changed setting has left the connector's state in another store or under another name.
	checkElsewhere(ctx context.Context, saved checkpoint.Checkpoint) error
	// checkCluster fails if a changed setting has left the connector's state in another Kafka cluster.
	checkCluster(ctx context.Context) error
	// creationClocks returns, by table, how to convert an instant to a value of the creation time column.
	creationClocks(ctx context.Context) (map[string]creation.Clock, error)
	// bypassed returns the tables with rows that never passed through the log, and so were never published.
	bypassed(ctx context.Context, at checkpoint.Checkpoint) ([]string, error)
	// lister returns a database that has only one of the tables.
	lister(table string) (source.Lister, error)
	// verify compares the tables with Kafka, as `outboxd verify` does. It needs no lease.
	verify(context.Context, verify.Options) (compare.Report, error)
	// fence ends the transaction of a previous producer, so that the topics and the checkpoint are final.
	fence(ctx context.Context) error
	// reachOwner verifies that the maintenance user, which is expected to own the publication, reaches the same
	// database as the source.
	reachOwner(ctx context.Context) error
	// repairPublication repairs the Postgres publication as the maintenance user.
	repairPublication(ctx context.Context) error
}

// connect returns the configured connector. It opens no connection. The caller closes the store.
func connect(c *config.Config, log *zap.Logger) (connector, error) {
	mappings := &routing.Mappings{}
	db, err := components.NewSource(c, c.Source.Login, newTableCheck(c, mappings), log)
	if err != nil {
		return connector{}, err
	}

	capabilities := db.Capabilities()
	return connector{
		db:            db,
		listSkimming:  capabilities.ListSkimming,
		listFirst:     capabilities.ListFirst,
		estimateRows:  capabilities.EstimateRows,
		sortKey:       capabilities.SortKeys.Get,
		idCounters:    capabilities.IDCounters,
		serverChanged: capabilities.ServerChanged,
		tenants:       capabilities.Tenants,
		horizon:       capabilities.Horizon,
		snapshotLoss:  capabilities.SnapshotLoss,
		mappings:      mappings,
		store:         components.NewStore(c, log),
		topics:        collect.ConnectTopics(c),
		letters:       components.NewDeadLetters(c),
		surroundings:  servers{cfg: c, log: log},
	}, nil
}

// newTableCheck returns the function that the source calls with each table's definition. It adds the table to mappings.
// It rejects a tenant that has no usable id columns, so that the source can skip it if it is empty.
func newTableCheck(c *config.Config, mappings *routing.Mappings) func(*source.Table) error {
	collectMapping := mappings.Collector(c)
	idColumns := routing.IDColumns(c)
	return func(t *source.Table) error {
		_, _, err := idColumns(t)
		if err != nil && c.IsTenant(t.String()) {
			return err
		}
		return collectMapping(t)
	}
}

// servers implements surroundings with the configured database and brokers.
type servers struct {
	cfg *config.Config
	log *zap.Logger
}

func (s servers) checkOwner(ctx context.Context, at source.Position) error {
	return carryover.CheckOwner(ctx, s.cfg, at)
}

func (s servers) checkElsewhere(ctx context.Context, saved checkpoint.Checkpoint) error {
	return carryover.CheckElsewhere(ctx, s.cfg, saved, carryover.WarnIn(s.log))
}

func (s servers) checkCluster(ctx context.Context) error { return carryover.CheckCluster(ctx, s.cfg) }

func (s servers) creationClocks(ctx context.Context) (map[string]creation.Clock, error) {
	return components.CreationClocks(ctx, s.cfg, s.cfg.Source.Login, s.log)
}

func (s servers) bypassed(ctx context.Context, at checkpoint.Checkpoint) ([]string, error) {
	tables, err := components.NewEngineTables(s.cfg, s.log)
	if err != nil {
		return nil, err
	}
	return tables.Bypassed(ctx, at)
}

func (s servers) verify(ctx context.Context, o verify.Options) (compare.Report, error) {
	return verify.Run(ctx, s.cfg, o, s.log)
}

func (s servers) lister(table string) (source.Lister, error) {
	return components.NewLister(s.cfg, []string{table}, s.log)
}

func (s servers) fence(ctx context.Context) error {
	if s.cfg.Delivery != config.ExactlyOnce {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	// Opening a producer with the connector's transactional ID is what fences the previous one.
	producer, err := kafka.Open(ctx, components.Kafka(s.cfg), s.log.Named("kafka"))
	if err != nil {
		return command.Unreachable(err, command.BrokersUnreachable, command.BrokersFix)
	}
	return producer.Close(ctx)
}

func (s servers) reachOwner(ctx context.Context) error {
	session, err := components.Maintenance{Config: s.cfg, Log: s.log}.Open(ctx)
	if err != nil {
		return err
	}
	session.Close()
	return nil
}

func (s servers) repairPublication(ctx context.Context) error {
	if s.cfg.Source.MySQL() { // it has no publications
		return nil
	}
	owner, err := components.NewPostgres(s.cfg, components.MaintenanceLogin(s.cfg), s.log)
	if err != nil {
		return err
	}
	return owner.RepairPublication(ctx)
}

// Package app assembles a connector from its configuration and runs it.
//
// [EngineConfig] connects the source, the router, the sink and the store to the engine. That is all that a recovery and
// `outboxd dev` need. [New] adds what a long-running instance has besides: the metrics and the HTTP server, the check
// for state that a changed setting has left behind, automatic recovery, and the workers that mark and purge rows.
package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/accounting/alteration"
	"github.com/outboxd/outboxd/internal/accounting/recovery"
	"github.com/outboxd/outboxd/internal/accounting/reusedids"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/ops/check"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/server/activity"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/internal/server/control"
	"github.com/outboxd/outboxd/internal/server/metrics"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// Options are the inputs of a connector that are not settings.
type Options struct {
	OpenSink        func(context.Context) (sink.Sink, error) // replaces the configured sink if set
	Stdout          io.Writer                                // output of the stdout sink
	Log             *zap.Logger
	Version, Commit string
	// Development gives the engine a temporary source, and omits the warnings of Kafka settings that production needs.
	Development bool

	// This package sets the remaining fields before it calls EngineConfig.
	metrics  *metrics.Metrics // counts the sink's retries and schema fallbacks; may be nil
	warnings *kafkaWarnings   // logs risky Kafka settings in the background; if nil, opening the sink waits for that
	stream   database.StreamOptions
	oldRows  bool // a recovery publishes rows that may predate the current version of their schema
}

// Connector is an engine together with its checkpoint store, metrics, HTTP server and background workers.
type Connector struct {
	parts    *wiring.Parts
	version  string
	log      *zap.Logger
	store    checkpoint.Store
	engine   *pipeline.Engine
	brokers  control.BrokerWatch
	metrics  *metrics.Metrics
	activity *activity.Recorder
	warnings *kafkaWarnings
	sampler  *alteration.Sampler // nil if the log shows which rows are altered
	missing  *missingWatch
	unlogged *evidence.UnloggedWatch
	workers  *workers           // nil unless rows are marked or purged
	recall   checkpointVerifier // columnCheck.checkpoint

	positions database.Positions     // of the engine's source
	tables    func() []*source.Table // as it has validated them

	judged bool // the position has passed the last inspection; only for inspect
}

// New builds a connector. It opens no connection. If o.OpenSink is set, it changes c.Sink to "custom".
func New(c *config.Config, o Options) (*Connector, error) {
	if o.OpenSink != nil {
		c.Sink = "custom"
	}
	p := wiring.NewInstance(c)

	recent, err := NewRecorder(c)
	if err != nil {
		return nil, err
	}
	log := withFixesForSink(c, o.Log.WithOptions(zap.WrapCore(recent.Core))).With(zap.String("name", c.Name))

	conn := &Connector{parts: p, version: o.Version, log: log, store: p.NewStore(log), activity: recent}
	conn.metrics = metrics.New(c.Name, o.Version, o.Commit, conn.Status, time.Now)
	conn.metrics.Certificate(p.Cluster().TLS.Expiry) // the method accepts a nil TLS
	conn.warnings = newKafkaWarnings(func(ctx context.Context) { check.LogKafkaWarnings(ctx, p, log.Named("kafka")) })

	conn.missing = conn.newMissingWatch()
	conn.metrics.KnownLosses(func() int { return len(conn.missing.current()) })

	o.Log = log
	o.metrics = conn.metrics
	o.warnings = conn.warnings
	recordAltered := func(table string, ids [][]byte) { conn.engine.Alter(table, ids) }
	watcher := newWatcher(c, recordAltered, log.Named("updates"))
	o.stream = conn.streamOptions(watcher)
	cfg, db, err := EngineConfig(p, conn.store, o)
	if err != nil {
		return nil, err
	}

	firstStart := &check.FirstStart{Parts: p, Tables: cfg.Validated}
	verifier := &carryoverCheck{parts: p, source: db, firstStart: firstStart, log: log}
	conn.recall = cfg.VerifyCheckpoint
	verifyState := withZones(p, db, cfg.Validated, verifier.verifyCheckpoint)
	cfg.VerifyCheckpoint = func(ctx context.Context, saved checkpoint.Checkpoint, found bool) error {
		if err := conn.recall(ctx, saved, found); err != nil {
			return err
		}
		return verifyState(ctx, saved, found)
	}
	cfg.VerifyInstance = verifier.verifyInstance
	cfg.VerifyServer = func(ctx context.Context, saved checkpoint.Checkpoint) error {
		if !db.ServerChanged(saved.Position) {
			return nil
		}
		return checkIDs(ctx, p, saved, log.Named("recovery"))
	}
	cfg.AdviseFirstStart = firstStart.Advise
	cfg.AwaitChecks = conn.warnings.await
	cfg.LedgerReady = conn.missing.wake
	cfg.Hooks = Hooks(conn.metrics, recent)
	cfg.Route = recent.Watch(cfg.Route)
	cfg.Published = watcher.Published
	cfg.Inspect = conn.inspect
	host, _ := os.Hostname() // without one, standbys describe this instance as the database sees it
	cfg.Instance = checkpoint.Instance{Host: host, Address: c.HTTPAddr}
	if !c.PublishesReusedIDs() {
		cfg.IDs = &reusedids.Guard{Config: c, Counter: p.IDCounter}
	}
	cfg.CheckStandby = func(ctx context.Context) error { return check.Standby(ctx, p, cfg.Validated()) }
	if c.UsesKafka() {
		cfg.KeepWarm = p.Cluster().KeepWarm
	}
	if c.PublishesToKafka() {
		cfg.SinkOutage = conn.brokers.Err
	}
	cfg.RecycleBatches = c.PublishesToKafka() // another sink may keep its messages, so their memory cannot be reused
	if c.RecoversAutomatically() {
		cfg.Recoverer = autoRecoverer{parts: p, options: o, hooks: cfg.Hooks}
	}

	if !c.IgnoresUpdates() && !c.LogShowsUpdates() {
		conn.sampler = conn.newSampler(&cfg, watcher)
	}
	conn.workers, err = newWorkers(p, &cfg, recordAltered, conn.missing, conn.metrics, log)
	if err != nil {
		return nil, err
	}
	ids, err := p.NewIDTables(log)
	if err != nil {
		return nil, err
	}
	conn.engine = pipeline.New(cfg)
	conn.positions, conn.tables = db, cfg.Validated
	conn.unlogged = conn.engine.WatchUnlogged(ids, conn.isPublishing)
	if conn.workers != nil && conn.workers.purger != nil {
		conn.workers.purger.NotePurged = conn.engine.NotePurged
		conn.workers.purger.Suspect = conn.unlogged.Suspect
	}
	return conn, nil
}

type checkpointVerifier = func(ctx context.Context, saved checkpoint.Checkpoint, found bool) error

// withZones precedes verify with routing.RequireZones, until that has passed. So it comes before a first start changes
// anything, and a later failover to a server in another zone stops nothing.
func withZones(p *wiring.Parts, db database.Database, tables func() []*source.Table, verify checkpointVerifier) checkpointVerifier {
	passed := false
	return func(ctx context.Context, saved checkpoint.Checkpoint, found bool) error {
		if !passed {
			if err := routing.RequireZones(ctx, p.Config, db.ServerZones, tables()...); err != nil {
				return err
			}
			passed = true
		}
		return verify(ctx, saved, found)
	}
}

func (conn *Connector) newMissingWatch() *missingWatch {
	quiet := wiring.Maintenance{Parts: conn.parts, Log: zap.NewNop()}
	return &missingWatch{
		today:    conn.parts.Today(),
		status:   conn.Status,
		ledger:   func() *evidence.State { return conn.engine.Ledger() },
		givenUp:  func(l *evidence.Losses) { conn.engine.DropGivenUp(l) },
		note:     quiet.LossStore(),
		withRows: quiet.OffersWithRows,
		log:      conn.log,
		woken:    make(chan struct{}, 1),
	}
}

// streamOptions returns the options of the engine's source.
func (conn *Connector) streamOptions(watcher *alteration.Watcher) database.StreamOptions {
	c := conn.parts.Config
	o := database.StreamOptions{Labels: check.LeaseLabels(c), UsedTopic: carryover.UsedTopic(conn.parts)}
	if c.PublishesToKafka() {
		o.Offer = func() database.Signal { return conn.engine.Offer() }
	}
	if !c.IgnoresUpdates() && (c.LogShowsUpdates() || !c.Source.MySQL()) {
		o.Updates = watcher
	}
	// These wait for a position at the log's end, which would otherwise take a minute while no outbox rows arrive.
	o.Awaited = func() bool { return conn.unlogged.Awaited() || (conn.workers != nil && conn.workers.feed.Awaited()) }
	return o
}

// NewRecorder returns the list of recent events.
func NewRecorder(c *config.Config) (*activity.Recorder, error) {
	router, err := routing.NewRouter(c)
	if err != nil {
		return nil, err
	}
	return activity.New(activity.Config{HideKeys: c.HideKeys, ShowPayloads: c.ShowPayloads, Identify: router.Identify}), nil
}

// Hooks returns the engine's hooks, which feed the metrics and the list of recent events.
func Hooks(meters *metrics.Metrics, recent *activity.Recorder) pipeline.Hooks {
	hooks := meters.Hooks()
	hooks.RejectedEvent = recent.Rejected
	countDelivered := hooks.Delivered
	hooks.Delivered = func(table, topic string, n int) {
		countDelivered(table, topic, n)
		recent.Delivered(topic, n)
	}
	return hooks
}

// Run publishes events until an unrecoverable error occurs or stop is closed, and then drains.
// Cancelling ctx cuts the drain short.
func (conn *Connector) Run(ctx context.Context, stop <-chan struct{}) (err error) {
	p := conn.parts
	defer p.Cluster().ReuseConnections()()
	defer func() { err = command.ErrorForSink(p.Config, errors.Join(err, conn.store.Close())) }()

	// Detect an unwritable checkpoint file before anything is published. A checkpoint topic is left to the engine,
	// which can wait for the brokers.
	if p.Checkpoint.Topic == "" {
		// An abort must not fail this check. Nothing is in flight yet, so the engine will report a clean stop.
		if err := conn.store.Check(context.WithoutCancel(ctx)); err != nil {
			return err
		}
	}
	if err := CheckMemory(p.Config); err != nil {
		return err
	}

	shutdown, err := control.Serve(p, conn.version, conn.engine, &conn.brokers, conn.metrics, conn.activity, conn.log, conn.addFindings)
	if err != nil {
		return err
	}
	defer shutdown()
	conn.log.Info("starting",
		zap.String("version", conn.version),
		zap.String("source", p.Source.MaskedURL),
		zap.Stringers("tables", p.Tables),
		zap.String("sink", p.Sink),
		zap.Stringer("checkpoint", p.Checkpoint),
		zap.String("http", p.HTTPAddr))

	watching, stopWatching := context.WithCancel(ctx)
	var watchers sync.WaitGroup
	defer watchers.Wait()
	defer stopWatching()
	watchers.Go(func() { conn.warnings.run(watching) })
	watchers.Go(func() { conn.engine.LogWaits(watching) })
	watchers.Go(func() { conn.brokers.Run(watching, p, conn.Status) })
	if p.PublishesToKafka() {
		watchers.Go(func() { conn.missing.run(watching) })
	}
	watchers.Go(func() { conn.watchUnlogged(watching) })
	if conn.sampler != nil {
		watchers.Go(func() { conn.sampler.Run(watching) })
	}
	if p.RecoversAutomatically() {
		watchers.Go(func() { conn.watchRecoverability(watching) })
	}

	if conn.workers != nil {
		err = conn.workers.runWith(ctx, stop, conn.engine)
	} else {
		err = conn.engine.Run(ctx, stop)
	}
	if err != nil {
		return err
	}
	conn.log.Info("stopped")
	return nil
}

// addFindings adds what the accounting has noticed to the status.
func (conn *Connector) addFindings(in *admin.Instance) {
	if offers := conn.missing.current(); len(offers) > 0 {
		in.Missing = new(evidence.Alarm(offers))
	}
	if conn.workers != nil && conn.workers.marker != nil {
		in.MarkedElsewhere = conn.workers.marker.MarkedElsewhere()
	}
}

// Status returns the engine's status.
func (conn *Connector) Status() pipeline.Status {
	s := conn.engine.Status()
	s.Err = command.ErrorForSink(conn.parts.Config, s.Err)
	return s
}

// inspect implements pipeline.Config.Inspect: it returns how this instance's tables differ from those of the stored
// checkpoint. It only reads, so it works while another instance holds the lease. It has a store and a source of its
// own, because the engine's are in use.
func (conn *Connector) inspect(ctx context.Context) (database.TableChanges, error) {
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()

	p := conn.parts
	store := p.NewStore(zap.NewNop())
	defer func() { _ = store.Close() }() // it was only read
	saved, err := command.LoadCommitted(ctx, store)
	conn.engine.NoteSaver(saved.SavedBy())
	switch {
	case errors.Is(err, checkpoint.ErrNone):
		return database.TableChanges{}, pipeline.NoPositionError(fmt.Sprintf("there is no checkpoint in %s, which all instances must share", p.Checkpoint))
	case err != nil:
		return database.TableChanges{}, err
	case saved.Intent():
		return database.TableChanges{}, pipeline.NoPositionError("the first start has not saved a position yet")
	case saved.Position.Kind() == source.RecoveryKind:
		return database.TableChanges{}, pipeline.NoPositionError("a recovery has not finished yet")
	}

	if err := conn.recall(ctx, saved, true); err != nil {
		return database.TableChanges{}, err
	}

	// The brokers have just answered. During a takeover, the warnings would use up the connections that are kept for it.
	if p.PublishesToKafka() && p.Checkpoint.Topic != "" {
		conn.warnings.request()
	}

	db, err := p.NewDatabase(nil, zap.NewNop())
	if err != nil {
		return database.TableChanges{}, err
	}
	defer db.ReuseConnections()()
	if err := (carryover.Search{Parts: p, DB: db}).CheckOwner(ctx, saved.Position); err != nil {
		return database.TableChanges{}, err
	}
	if err := conn.judgeUnlessStreamed(ctx, db, saved.Position); err != nil {
		return database.TableChanges{}, err
	}

	changes := db.CompareTables(saved.Position)
	if len(changes.Added) == 0 {
		return changes, nil
	}
	// CompareTables goes by name, so a renamed table looks added. CoveredTables asks the server which tables the
	// position accounts for, and so recognizes such a table.
	covered, err := db.CoveredTables(ctx, saved.Position)
	changes.Added = slices.DeleteFunc(changes.Added, func(table string) bool { return slices.Contains(covered, table) })
	return changes, err
}

// judgeUnlessStreamed validates a position for inspect. After one has passed, it leaves that to the active instance for
// as long as it reads the log. A validation takes a replication connection, which MariaDB notes in its error log.
func (conn *Connector) judgeUnlessStreamed(ctx context.Context, db database.Database, at source.Position) error {
	if conn.judged {
		if activity, _ := db.Activity(ctx); activity == database.Reading { // or else the validation fails
			_, err := db.CoveredTables(ctx, at) // resolves the tables' names, as a validation would
			return err
		}
	}
	// The position stays valid if the log only lacks rows of some tenants.
	err := tenant.ExceptInterruption(db.ValidatePosition(ctx, at))
	conn.judged = err == nil
	return err
}

const (
	// A forecast says whether an automatic recovery would work if the position were lost now. One is made after a
	// start, another if the first events are checkpointed only later, and then one every forecastInterval.
	firstForecastDelay = 10 * time.Second
	forecastInterval   = time.Hour
	forecastRetryDelay = 5 * time.Minute
	// forecastScanBytes suffices for the small table of an application that deletes its rows early.
	forecastScanBytes = 16 << 20
	forecastTimeout   = time.Minute
)

// watchRecoverability warns, until ctx ends, if an automatic recovery would not work. Publishing continues, because
// nothing is missed while the log is intact.
func (conn *Connector) watchRecoverability(ctx context.Context) {
	examined := int64(-1) // the checkpointed events at the last forecast
	interval := firstForecastDelay
	for retry.Sleep(ctx, interval) == nil {
		status := conn.Status()
		saved := max(0, int64(status.EventsDelivered)-int64(status.UnsavedEvents))
		if status.State != pipeline.Active || saved == examined {
			continue
		}
		if err := conn.logForecast(ctx); err != nil {
			conn.log.Debug("examine whether an automatic recovery would work", zap.Error(err))
			interval = max(interval, forecastRetryDelay)
			continue
		}
		examined = saved
		if saved > 0 {
			interval = forecastInterval
		}
	}
}

// logForecast also logs the obstacles that were found before an error.
func (conn *Connector) logForecast(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, forecastTimeout)
	defer cancel()
	forecast, err := ops.PredictRecovery(ctx, conn.parts, recovery.ForecastOptions{ScanBytes: forecastScanBytes})
	for _, obstacle := range forecast.Obstacles {
		log := conn.log.Warn
		outlook := "may not work"
		switch {
		case obstacle.Certain:
			outlook = "would not work"
		case obstacle.Passing: // it goes away by itself, and is normal for a new or upgraded connector
			log = conn.log.Debug
		}
		log("OUTBOXD_ON_LOST_POSITION=recover "+outlook+": "+obstacle.Found, zap.Stringer("fix", obstacle.Advice))
	}
	return err
}

package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/delivery/collect"
	"github.com/outboxd/outboxd/internal/delivery/proof"
	"github.com/outboxd/outboxd/internal/delivery/tally"
	"github.com/outboxd/outboxd/source"
)

// An Obstacle is a reason why an automatic recovery would stop.
type Obstacle struct {
	Found, Fix string
	// Certain is false if it depends on the state at the time of the loss.
	Certain bool
	// Passing is set for the normal state of a new or upgraded connector.
	Passing bool
}

// Forecast says beforehand whether an automatic recovery would work.
type Forecast struct {
	Obstacles []Obstacle
	// Unfinished means that the tables were too large to be examined for deleted rows.
	Unfinished bool
}

func (f *Forecast) add(certain bool, fix, found string, args ...any) {
	f.Obstacles = append(f.Obstacles, Obstacle{Found: fmt.Sprintf(found, args...), Fix: fix, Certain: certain})
}

// ForecastOptions limits what Predict costs the database.
type ForecastOptions struct {
	ScanTime time.Duration // for reading the tables
	Order    bool          // also have the server sort a sample of the rows
}

const (
	sampleRows  = 500 // of each table
	deletionFix = "Stop the application's deletions, and leave them to OUTBOXD_PURGE_AFTER. Otherwise use OUTBOXD_ON_LOST_POSITION=stop."
)

// Predict examines the tables, the checkpoint and the topics. It changes nothing, and is safe beside a running instance.
func Predict(ctx context.Context, c *config.Config, o ForecastOptions) (Forecast, error) {
	f := forecaster{ForecastOptions: o, cfg: c, store: components.NewStore(c, zap.NewNop())}
	defer f.store.Close() //nolint:errcheck // it was only read
	err := f.run(ctx)
	if found := fault.As(err); found != nil && found.Exit == fault.ExitConfig && !isTemporary(found) {
		f.add(true, found.Fix, "%s", found.Found)
		return f.Forecast, nil
	}
	return f.Forecast, err
}

type forecaster struct {
	Forecast
	ForecastOptions
	cfg   *config.Config
	store components.Store

	audit   *proof.Audit
	tables  map[string]*source.Table
	samples map[string][]source.Listed // by table
}

func (f *forecaster) run(ctx context.Context) error {
	if f.cfg.Postgres.MessagePrefix != "" {
		f.add(true, "Write the events to an outbox table.", "no table keeps the logical messages")
		return nil
	}
	if plan, err := NewPlan(""); err != nil {
		f.add(true, "Mount a writable directory at /tmp, or name one in TMPDIR.", "%v", err)
	} else {
		plan.Close()
	}
	if err := f.checkDeletions(ctx); err != nil {
		return err
	}
	if err := f.checkRecords(ctx); err != nil {
		return err
	}
	return f.checkOrder(ctx)
}

// checkDeletions compares the tables with the tally, as signsOfDeletion will.
func (f *forecaster) checkDeletions(ctx context.Context) error {
	saved, err := command.LoadCommitted(ctx, f.store)
	if err != nil && !errors.Is(err, checkpoint.ErrNone) {
		return err
	}
	l, err := ledgerOf(saved)
	if err != nil {
		return err
	}
	p, err := proof.WithoutLog(ctx, saved, l, components.NewDeadLetters(f.cfg), proof.Lost)
	if err != nil {
		return err
	}
	const visibilityDelay = time.Second // the log can have a row shortly before queries see it
	if err := retry.Sleep(ctx, min(visibilityDelay, time.Until(saved.SavedAt.Add(visibilityDelay)))); err != nil {
		return err
	}
	f.audit = newAudit(f.cfg, p)
	if err := f.scan(ctx); err != nil || saved.Intent() {
		return err
	}
	partial := tally.Of(saved).Partial
	if partial {
		f.Obstacles = append(f.Obstacles, Obstacle{Passing: true, Fix: "Run `outboxd verify`. If it passes, there is nothing to do.",
			Found: "the checkpoint does not show which rows an earlier release delivered, so a recovery compares all of them with Kafka"})
	}
	if nextStreak(tally.Of(saved).Streak, &diagnosis{intent: Intent{SavedAt: saved.SavedAt}}).Recoveries > maxStreak {
		f.add(false, "Find what keeps dropping the slot or removing the log.", "the position was lost %d times in quick succession, so the next loss needs `outboxd recover`", maxStreak)
	}
	if l.HasGaps(l.RecordedTables()) {
		f.add(false, "Stop outboxd and run `outboxd recover`.", "an earlier gap has not been examined")
	}
	if f.Unfinished {
		return nil
	}
	purgedAt, err := f.store.PurgeTime(ctx)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(f.tables)) {
		switch summary := f.audit.Summary(name); {
		case summary.NewestDeleted.After(purgedUntil(f.cfg, purgedAt)):
			f.add(true, deletionFix, "the newest row that outboxd has read from %s is gone, and outboxd did not purge it: the application deletes its rows", name)
		case f.audit.DeletedEarly(name):
			f.add(true, deletionFix, "rows of %s that were too young for OUTBOXD_PURGE_AFTER are gone: the application deletes its rows", name)
		case f.cfg.Maintenance.PurgeAfter == nil && !f.audit.HasRowsSinceStart(name):
			f.Obstacles = append(f.Obstacles, Obstacle{Passing: true, Fix: "Wait for its next event. Remove an unused table from OUTBOXD_TABLES.",
				Found: name + " is empty or has only rows from before the first start, so nothing shows that the application keeps its rows"})
		case !summary.Intact && !partial && purgedAt.IsZero():
			f.add(false, deletionFix, "something other than outboxd has deleted rows of %s, which stops a recovery while Kafka has their records", name)
		}
	}
	return nil
}

func openDatabase(c *config.Config) (components.Database, error) {
	return components.NewSource(c, c.Source.Login, nil, zap.NewNop())
}

var errScanTime = errors.New("the time for the scan is up")

// scan adds the rows to the audit and takes the samples, until ScanTime has passed.
func (f *forecaster) scan(ctx context.Context) error {
	unsorted := *f.cfg
	unsorted.Snapshot.OrderBy = "1" // with a configured order, the source does not sort the table to examine its ids
	db, err := openDatabase(&unsorted)
	if err != nil {
		return err
	}
	router, err := components.NewRouter(f.cfg)
	if err != nil {
		return err
	}
	ids := idReader{source: &Source{Columns: components.IDColumns(f.cfg), Route: router.Route}}
	f.samples = map[string][]source.Listed{}
	f.tables = map[string]*source.Table{}
	columns := func(t *source.Table) (id, created string, err error) { // it is called for the empty tables too
		f.tables[t.String()] = t
		return ids.source.Columns(t)
	}
	var deadline time.Time
	err = db.List(ctx, source.Listing{Columns: columns}, func(rows []source.Listed) error {
		if deadline.IsZero() {
			deadline = time.Now().Add(f.ScanTime)
		}
		if time.Now().After(deadline) {
			return errScanTime
		}
		rows = slices.DeleteFunc(rows, func(row source.Listed) bool { return !router.Selects(&row.Row) })
		for i := range rows {
			table, id, err := ids.read(&rows[i].Row)
			if err != nil {
				return err
			}
			f.audit.AddRow(&proof.Row{Table: table, ID: id, Created: rows[i].Made}, &rows[i].Row)
		}
		if sample := rows[max(0, len(rows)-sampleRows):]; len(sample) >= max(1, len(f.samples[ids.name])) {
			f.samples[ids.name] = sample
		}
		return nil
	})
	if errors.Is(err, errScanTime) {
		f.Unfinished = true
		return nil
	}
	return err
}

// checkRecords verifies that the records carry an id, and that those of the samples' topics may be read.
func (f *forecaster) checkRecords(ctx context.Context) error {
	v, err := collect.New(f.cfg, "", nil)
	if err != nil {
		return err
	}
	if err := v.CheckIDLocation(); err != nil {
		return err
	}
	for _, row := range slices.Concat(slices.Collect(maps.Values(f.samples))...) {
		if _, err := v.EventOf(&row); err != nil {
			return err
		}
	}
	conn := components.KafkaConn(f.cfg)
	for _, topic := range v.Topics() {
		extents, _, err := conn.Extents(ctx, []string{topic}, time.Time{})
		if i := slices.IndexFunc(extents, func(e kafkaconn.Extent) bool { return e.Records() > 0 }); err == nil && i >= 0 {
			err = conn.Read(ctx, []kafkaconn.Extent{extents[i].From(extents[i].Stable - 1)}, func(*kafkaconn.Record) error { return nil })
		}
		if kafkaconn.Denied(err) {
			f.add(true, conn.Grant("Read", "topic", topic), "outboxd may not read topic %q", topic)
		} else if err != nil {
			return err
		}
	}
	return nil
}

package recovery

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// Forecast says beforehand whether an automatic recovery would work.
type Forecast struct {
	Obstacles []Obstacle
	// Unfinished means that the tables or the topics were too large for a whole dry run.
	Unfinished bool
	// Slow, unless its Found is "", says why a recovery would have to compare many rows with Kafka.
	Slow Obstacle
}

// ForecastOptions limits what Predict costs the servers.
type ForecastOptions struct {
	ScanBytes int // about how much of the tables is read unsorted
	// DryRunTime limits the dry run. If it is 0, there is none, and a sample is compared only if the scan has finished.
	DryRunTime time.Duration
}

// Predict looks for the obstacles that an automatic recovery would meet if the log were lost now, at the saved
// position, such as a sign that rows were deleted. It changes nothing, and is safe beside a running instance.
//
// It uses the recovery's own code, in up to three steps:
//
//  1. The scan reads the tables unsorted, up to a limit, to see whether they are small enough for the server to sort them.
//     The server's estimate of their rows often makes that unnecessary.
//  2. If they are, the dry run plans a whole recovery, which compares the sorted tables with Kafka.
//  3. If there was no dry run, or it took too long, a sample of recent rows is compared instead.
//
// A recovery must also put the missing rows in order. No row is missing yet, so steps 2 and 3 test instead whether
// sorting the delivered rows reproduces their order in Kafka.
func Predict(ctx context.Context, c *config.Config, conn Connector, o ForecastOptions) (Forecast, error) {
	denials, err := aclObstacles(ctx, c, conn.ACLs)
	if err != nil {
		return Forecast{Obstacles: denials}, err
	}
	if slices.ContainsFunc(denials, func(d Obstacle) bool { return d.Certain }) {
		return Forecast{Obstacles: denials}, nil
	}

	forecast, err := predict(ctx, c, conn, o)
	forecast.Obstacles = append(denials, forecast.Obstacles...)
	return forecast, err
}

func predict(ctx context.Context, c *config.Config, conn Connector, o ForecastOptions) (Forecast, error) {
	quiet := Options{Progress: func(string, int64, int64) {}}
	f := forecaster{job: &job{Connector: conn, Options: quiet, mode: forecastMode, cfg: c, log: zap.NewNop()}, limits: o}
	err := f.run(ctx)

	// A fault in the configuration would stop a real recovery too.
	failure := fault.As(err)
	if failure != nil && failure.Exit == fault.ExitConfig && !isTemporary(failure) {
		f.addCertain(failure.Fix.Advice(), failure.Found)
		err = nil
	}
	return Forecast{Obstacles: f.found, Unfinished: f.unfinished, Slow: f.slow}, err
}

// aclObstacles returns the ACLs that a future recovery would lack on the event topics. Predict needs it because a dry
// run reads only the topics for which the tables have rows now.
func aclObstacles(ctx context.Context, c *config.Config, cluster kafkaconn.Cluster) (found []Obstacle, _ error) {
	shortfalls, err := routing.EventShortfalls(ctx, c, cluster, routing.ComparisonACLs)
	for _, s := range shortfalls {
		// A recovery always needs Read. It needs DescribeConfigs only if an offset has no record, to rule out that
		// compaction removed one. With exactly-once delivery, every transaction's commit marker is such an offset.
		indispensable := slices.Contains(s.Operations, "Read") || c.Delivery == config.ExactlyOnce
		fix := cluster.GrantFix(strings.Join(s.Operations, " "), kafkaconn.Topic, s.Names...)
		found = append(found, Obstacle{Found: s.String(), Advice: fix, Certain: s.Certain && indispensable})
	}
	return found, err
}

// forecaster is one call of Predict.
type forecaster struct {
	*job
	limits    ForecastOptions
	diagnosis *diagnosis
	planner   *planner
	topics    []string // of the last comparison

	found      obstacles
	slow       Obstacle
	unfinished bool // the scan or the dry run has reached its limit
}

func (f *forecaster) addCertain(fix fault.Advice, found string) {
	f.found = append(f.found, Obstacle{Found: found, Advice: fix, Certain: true})
}

func (f *forecaster) run(ctx context.Context) error {
	if f.cfg.Postgres.MessagePrefix != "" {
		f.addCertain(fault.Do("Write the events to an outbox table."), "no table keeps the logical messages")
		return nil
	}
	if err := f.load(ctx); err != nil {
		return err
	}
	if err := omitWaitingTenants(ctx, f.job, f.diagnosis); err != nil {
		return err
	}
	scanned, err := f.scan(ctx, probeRows)
	if err != nil {
		return err
	}
	if err := requireTempDir(); err != nil {
		f.addCertain(fault.Do("Mount a writable directory at /tmp, or name one in TMPDIR."), err.Error())
		return nil
	}
	if scanned.all {
		return f.examine(ctx, scanned, true)
	}

	estimates, err := f.DB.EstimateRows(ctx)
	if err != nil {
		return err
	}
	limit := int64(f.limits.ScanBytes / (scanned.bytes/probeRows + rowOverhead))
	work := f.estimateWork(scanned.gap, estimates)
	// Statistics that show few rows may be outdated.
	surelySmall := work.all >= firstScanRows && work.all <= limit && work.compared < work.all && f.limits.DryRunTime > 0
	if !surelySmall && work.all <= limit {
		if scanned, err = f.scanUpTo(ctx, scanned, int(limit)); err != nil {
			return err
		}
	}
	err = f.examine(ctx, scanned, scanned.all || surelySmall)
	f.addCost(ctx, scanned.gap, work)
	return err
}

// examine makes the dry run if the tables are small, and otherwise compares a sample.
func (f *forecaster) examine(ctx context.Context, scanned scanResult, small bool) error {
	f.unfinished = !small
	// A connector that has yet to finish its first start has no position to lose.
	examinable := !f.diagnosis.stored.Checkpoint.Intent() && small
	if examinable && f.limits.DryRunTime > 0 {
		if err := f.dryRun(ctx); err != nil {
			return err
		}
		if !f.unfinished {
			return nil // the dry run has found everything
		}
	}

	// Without a whole dry run, the scan has to reveal deleted rows, and the sample has to test the order.
	if examinable && scanned.all {
		if err := f.addDeletionObstacles(ctx, scanned.gap); err != nil {
			return err
		}
	}
	if !scanned.all && f.limits.DryRunTime == 0 { // the caller has no time for a sample; see ForecastOptions
		return nil
	}
	return f.compareSample(ctx, f.sampleOf(scanned))
}

// requireTempDir tests whether a recovery could create the files of its Plan in the system's temporary directory.
func requireTempDir() error {
	plan, err := NewPlan("")
	if err != nil {
		return err
	}
	plan.Close()
	return nil
}

// addDeletionObstacles adds the signs of deleted rows that the scan alone reveals, without a comparison with Kafka.
func (f *forecaster) addDeletionObstacles(ctx context.Context, g *gap) error {
	app := f.describeApplication(g.intent.SavedAt)
	app.IDsInOrder = func(string) bool { return false } // only a sorted listing shows that
	deletions, err := newReview(f.job, g).findDeletions(ctx, app)
	f.found = append(f.found, deletions.obstacles...)
	return err
}

// load reads the checkpoint into f.diagnosis, and adds the obstacles that it alone shows. A real recovery would also
// examine what is wrong with the position.
func (f *forecaster) load(ctx context.Context) error {
	// Records can be matched with rows only if they carry the event id.
	collector, err := collect.New(f.cfg, f.Kafka, "", nil)
	if err != nil {
		return err
	}
	if err := collector.CheckIDLocation(); err != nil {
		return err
	}
	saved, err := command.LoadCommitted(ctx, f.Store)
	if err != nil && !errors.Is(err, checkpoint.ErrNone) {
		return err
	}
	if f.diagnosis, err = newDiagnosis(command.StoreContents{Checkpoint: saved, Saved: true}); err != nil {
		return err
	}
	f.planner = newPlanner(f.job, f.diagnosis)
	f.planner.consultLosses(ctx) // the note also has the erased rows

	if nextStreak(f.diagnosis.state.Streak(), f.diagnosis).Recoveries > maxStreak {
		f.found.add(fault.Do("Find what keeps dropping the slot or removing the log."),
			"the position was lost %d times in quick succession, so the next loss needs `outboxd recover`", maxStreak)
	}
	if f.diagnosis.hasSkippedLog() {
		f.found.add(fault.Run("To examine it, run:", "outboxd recover"), "an earlier gap has not been examined")
	}

	// The log can have a row shortly before queries see it. If the checkpoint is brand new, wait, or its last rows
	// would look deleted.
	const visibilityDelay = time.Second
	return retry.Sleep(ctx, min(visibilityDelay, time.Until(saved.SavedAt.Add(visibilityDelay))))
}

// dryRun plans a recovery. It sets f.unfinished if that takes too long.
func (f *forecaster) dryRun(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, f.limits.DryRunTime)
	defer cancel()
	plan, err := decide(limited, f.planner)
	if plan == nil { // the comparison itself failed
		f.unfinished = limited.Err() != nil && ctx.Err() == nil
		if f.unfinished {
			return nil
		}
		return err
	}
	defer plan.gap.plan.Close()
	f.topics = plan.gap.topics
	// With a result, err says that the recovery would refuse to go on. It is dropped, and its reasons are listed here.
	f.found = slices.Concat(f.found, plan.losses.obstacles, doubtfulRows(plan.gap.selector.Counts), plan.unattendedObstacles(), plan.order.forecast())
	return nil
}

// compareSample tests the sort keys against the records of some rows.
func (f *forecaster) compareSample(ctx context.Context, rows sample) error {
	f.planner.sample = &rows
	g, err := f.planner.compare(ctx, shortcutScope, withoutLog)
	if err != nil {
		return err
	}
	defer g.plan.Close()
	f.topics = g.topics
	f.found = append(f.found, newOrderTest(f.job, g).forecast()...)
	return nil
}

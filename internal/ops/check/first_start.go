package check

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops/check/poller"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// outlookTimeout limits the search for a refused start's other faults, which may read whole tables.
const outlookTimeout = 10 * time.Second

// FirstStart examines what is hard to change once a table has been published: its key and topic, which columns it
// leaves out, whether the partitioner and the codec fit the records that its topics have, whether its topics would keep
// its rows, and whether it fits the table's poller.
type FirstStart struct {
	Parts *wiring.Parts
	// Tables returns the tables that the connector's source has validated.
	Tables func() []*source.Table

	mu     sync.Mutex
	poller poller.Report
}

// Check is called under the lease, before anything is created or published. It returns a fault if a table that saved
// lacks has an open choice, and otherwise logs what it has found. Any other error is temporary.
func (f *FirstStart) Check(ctx context.Context, db database.Database, saved checkpoint.Checkpoint, found bool, log *zap.Logger) error {
	p := f.Parts
	start, err := findNewStart(ctx, p.Config, db, saved.Position, f.Tables())
	if err != nil {
		return err
	}
	existing := start.sampleRecords(ctx, p, db)
	var polled poller.Report
	if start.first {
		logUnusedColumns(p.Config, start.tables, log)
		logExistingRecords(existing, log.Named("kafka"))
		if slices.ContainsFunc(start.tables, func(t *source.Table) bool { return poller.MayHave(p.Config, t) }) {
			polled = poller.Log(ctx, p, db, log)
		}
		f.mu.Lock()
		f.poller = polled
		f.mu.Unlock()
	}

	open := slices.Concat(failures(start.choices(polled)), onlyFailures(start.withPollersPartitioner(existing, polled)), start.expiringRows(ctx, p))
	if len(open) == 0 {
		return nil
	}
	// The operator should learn everything at once, such as that OUTBOXD_START is needed too.
	other := f.otherFault(ctx, db, saved, found)
	if other != nil && other.Exit == fault.ExitPosition && start.first {
		return nil // the connector has run before, and its start will fail with that
	}
	if other == nil || other.Exit != fault.ExitConfig {
		return choiceError(open, nil)
	}
	polled.Advise(other)
	return choiceError(open, other)
}

// otherFault returns the fault with which the source would refuse the start, or nil.
func (f *FirstStart) otherFault(ctx context.Context, db database.Database, saved checkpoint.Checkpoint, found bool) *fault.Error {
	ctx, cancel := context.WithTimeout(ctx, outlookTimeout)
	defer cancel()
	var results []preflight.Result
	if saved.Position == "" {
		results = db.CheckFirst(ctx, firstOf(f.Parts.Config, found))
	} else if db.ValidatePosition(ctx, saved.Position) == nil {
		results = db.CheckResume(ctx, saved.Position)
	}
	if i := slices.IndexFunc(results, failed); i >= 0 {
		return fault.As(results[i].Err)
	}
	return nil
}

// Advise adds what Check has found about a poller to the error of a first start that refuses the existing rows.
func (f *FirstStart) Advise(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.poller.Advise(err)
}

func onlyFailures(results []preflight.Result) []preflight.Result {
	return slices.DeleteFunc(slices.Clone(results), func(r preflight.Result) bool { return !failed(r) })
}

// logUnusedColumns logs the columns that are not published. Adding such a column later changes the records that
// consumers already get. If several tables have the same unused columns, it names only the first.
func logUnusedColumns(c *config.Config, tables []*source.Table, log *zap.Logger) {
	logged := map[string]bool{} // by the joined names
	for _, t := range tables {
		unused := routing.UnusedColumns(c, t)
		list := strings.Join(unused, ",")
		if list == "" || logged[list] {
			continue
		}
		logged[list] = true
		fields := []zap.Field{zap.Stringer("table", t), zap.Strings("columns", unused)}
		if hints := routing.ColumnHints(c, t); len(hints) > 0 {
			fields = append(fields, zap.String("hint", strings.Join(hints, " ")))
		}
		log.Info("some columns are not published", fields...)
	}
}

// sampleRecords is compareRecords for a start or a standby. It reads rows only if they must show which topics are the
// tables' own. An error is no problem, because publishing needs no SELECT privilege.
func (s newStart) sampleRecords(ctx context.Context, p *wiring.Parts, db database.Database) []preflight.Result {
	if !p.PublishesToKafka() || (!s.first && !s.choosesPartitioner()) {
		return nil
	}
	timeout := sampleCheckTimeout
	if p.StartTimeout > 0 {
		timeout = min(timeout, p.StartTimeout/4)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	var results []preflight.Result
	if !configuredTopics(p.Config).namedByRows {
		results = s.compareRecords(ctx, p, nil)
		mayBeOwn := func(r preflight.Result) bool { return errors.As(r.Err, new(*partitionerMismatch)) }
		if !s.choosesPartitioner() || !slices.ContainsFunc(results, mayBeOwn) {
			return results
		}
	}
	reading, cancel := context.WithTimeout(ctx, timeout/2) // the other half is for Kafka
	defer cancel()
	rows, _ := db.NewestRows(reading)
	if s.first && len(rows) > 0 {
		rows = append(rows, recentRows(sampleFirstRows(reading, p.Config, db))...)
	}
	if again := s.compareRecords(ctx, p, rows); results == nil || ctx.Err() == nil {
		return again
	}
	return results
}

// logExistingRecords logs the results of sampleRecords that do not refuse the start.
func logExistingRecords(results []preflight.Result, log *zap.Logger) {
	for _, r := range results {
		switch {
		case failed(r):
		case errors.Is(r.Err, errTooFewKeys): // usual after a trial, and nothing that an operator could change
		case r.Status == preflight.StatusOK:
			log.Info("partitioner", zap.String("check", r.ID), zap.String("found", r.Found))
		default:
			logKafkaWarning(log, r)
		}
	}
}

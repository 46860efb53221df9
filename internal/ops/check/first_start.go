package check

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops/check/poller"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

// These limit the time by which a FirstStartLog can delay a first start.
const (
	describeTimeout    = 5 * time.Second
	sampleStartTimeout = 3 * time.Second
)

// FirstStartLog logs what is hard to change once a connector has published: which columns it leaves out, whether
// its partitioner and codec fit the records that the topics already have, and whether it fits the table's poller.
type FirstStartLog struct {
	Parts *wiring.Parts

	mu        sync.Mutex
	validated []*source.Table
	poller    poller.Report
}

// Validated notes a table that the connector's source has validated, which spares Log a connection. It may be called
// from any goroutine.
func (f *FirstStartLog) Validated(t *source.Table) {
	if f.Parts.HasPatterns() { // a source validates tenants only as it meets them, so the list would be incomplete
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if i := slices.IndexFunc(f.validated, func(other *source.Table) bool { return other.String() == t.String() }); i >= 0 {
		f.validated[i] = t
	} else {
		f.validated = append(f.validated, t)
	}
}

// Log is called by a first start before it publishes any record.
func (f *FirstStartLog) Log(ctx context.Context, db wiring.Database, log *zap.Logger) {
	tables, err := f.tables(ctx)
	if err != nil {
		log.Debug("cannot list the columns that are not published", zap.Error(err))
	}
	logUnusedColumns(f.Parts.Config, tables, log)
	if f.Parts.PublishesToKafka() {
		logExistingRecords(ctx, f.Parts, db, log.Named("kafka"))
	}
	if slices.ContainsFunc(tables, func(t *source.Table) bool { return poller.MayHave(f.Parts.Config, t) }) {
		found := poller.Log(ctx, f.Parts, db, log)
		f.mu.Lock()
		defer f.mu.Unlock()
		f.poller = found
	}
}

// Advise adds what Log has found about a poller to the error of a first start that refuses the existing rows.
func (f *FirstStartLog) Advise(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.poller.Advise(err)
}

// tables returns the definitions of the outbox tables.
func (f *FirstStartLog) tables(ctx context.Context) ([]*source.Table, error) {
	p := f.Parts
	f.mu.Lock()
	tables := slices.Clone(f.validated)
	f.mu.Unlock()
	if len(tables) >= len(p.Tables) {
		return tables, nil
	}

	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	db, err := p.NewSource(nil, zap.NewNop())
	if err != nil {
		return nil, err
	}
	session, err := db.Maintain(ctx, nil) // only to read the tables' columns
	if err != nil {
		return nil, err
	}
	defer session.Close()
	tables = nil
	for _, t := range session.Tables() {
		tables = append(tables, t.Table())
	}
	return tables, nil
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

// logExistingRecords logs the results of compareExistingRecords.
func logExistingRecords(ctx context.Context, p *wiring.Parts, db source.Sampler, log *zap.Logger) {
	timeout := sampleStartTimeout
	if p.StartTimeout > 0 {
		timeout = min(timeout, p.StartTimeout/4)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	topics := configuredTopics(p.Config)
	if topics.namedByRows {
		reading, cancel := context.WithTimeout(ctx, timeout/2) // the other half is for Kafka
		defer cancel()
		rows, _ := db.Newest(reading) // an error is no problem, because publishing needs no SELECT privilege
		topics.addRows(p.Config, rows)
	}
	for _, r := range compareExistingRecords(ctx, p, topics) {
		switch {
		case errors.Is(r.Err, errTooFewKeys): // usual after a trial, and nothing that an operator could change
		case r.Status == preflight.OK:
			log.Info("partitioner", zap.String("check", r.ID), zap.String("found", r.Found))
		default:
			logKafkaWarning(log, r)
		}
	}
}

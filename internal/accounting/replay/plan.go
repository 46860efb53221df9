package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sortkey"
)

// plan holds what a replay is going to send, and the state with which it finds that out.
type plan struct {
	Options
	Connector
	cfg          *config.Config
	log          *zap.Logger
	producer     kafka.Config
	replayHeader sink.Header // added to each record

	selection  database.Listing // has at least the selected rows
	columns    func(*source.Table) (id, created string, err error)
	ids        collect.RequestedIDs
	aggregates *collect.Aggregates
	router     *rowRouter

	guard    *guard        // set at the first selected row
	admitted *source.Table // of the last selected row; the connector would not refuse it
	ties     tieFinder
	disputes disputeFinder

	reachesBack bool // a listed row is from the beginningOfPeriod, or older

	// The results.
	spool   spool                 // the records to send, in order
	targets map[string]topicNeeds // by topic
	report  Report
}

func newPlan(c *config.Config, conn Connector, o Options, log *zap.Logger) (p *plan, err error) {
	now := time.Now().UTC().Truncate(time.Second)
	p = &plan{
		Options:      o,
		Connector:    conn,
		cfg:          c,
		log:          log,
		producer:     producerConfig(conn.Sink),
		replayHeader: sink.Header{Name: compare.ReplayHeader, Value: []byte(now.Format(time.RFC3339))},
		columns:      routing.IDColumns(c),
		ids:          collect.NewRequestedIDs(o.IDs),
		spool:        newSpool(o.Dir),
		targets:      map[string]topicNeeds{},
		report: Report{
			DryRun:    o.DryRun,
			StartedAt: now,
			Topics:    map[string]int64{},
			Held:      []Held{}, // empty rather than null in JSON
			NotFound:  []string{},
			NotSent:   []string{},
		},
	}
	p.router, err = newRowRouter(c)
	if err != nil {
		return nil, err
	}
	p.aggregates, err = collect.NewAggregates(c, o.Aggregates)
	if err != nil {
		return nil, err
	}
	return p, nil
}

// build is the first phase. It reads the selected rows, and fills the spool and the report. It sends nothing, so an
// error here leaves Kafka untouched.
func (p *plan) build(ctx context.Context) error {
	ofAggregates, err := p.aggregates.Condition(func() ([]*source.Table, error) { return p.tables(ctx) })
	if err != nil {
		return err
	}
	p.selection = database.Listing{
		Since:   p.Since,
		Until:   p.Until,
		IDs:     p.IDs,
		Where:   collect.BothConditions(p.Where, ofAggregates),
		Ordered: true,
	}

	var clocks map[string]creation.Clock
	if !p.Since.IsZero() || !p.Until.IsZero() {
		// This comes before the listing, which holds its locks while it passes on rows.
		clocks, err = p.Clocks(ctx)
		if err != nil {
			return err
		}
	}

	var read, outsidePeriod int64
	err = p.list(ctx, p.selection, func(listed *database.Listed, keys *sortkey.Keys) error {
		read++
		if read%1000 == 0 {
			p.Progress("rows", read, 0)
		}
		if at := createdAt(listed, clocks); !at.IsZero() && at.Before(p.Since.Add(beginningOfPeriod)) {
			p.reachesBack = true
		}
		if !p.inPeriod(listed, clocks) {
			outsidePeriod++
			return nil
		}
		return p.addIfRequested(ctx, listed, keys, ofAggregates)
	})

	if outsidePeriod > 0 {
		p.log.Warn("some rows are not selected, but would be in the period if their creation time is in another zone than assumed",
			zap.Int64("rows", outsidePeriod),
			zap.String("fix", "Set OUTBOXD_COLUMN_TIMESTAMP_ZONE to the zone that the application writes."))
	}
	p.report.NotFound = append(p.report.NotFound, p.ids.Missing()...)
	p.report.NotFound = append(p.report.NotFound, p.aggregates.Missing()...)
	return err
}

// addIfRequested routes a listed row, and passes it to add if it matches --id and --aggregate. ofAggregates is the
// result of p.aggregates.Condition.
func (p *plan) addIfRequested(ctx context.Context, listed *database.Listed, keys *sortkey.Keys, ofAggregates string) error {
	if listed.Tx.CommitAt.IsZero() { // the row has no creation time, but a format with an envelope needs a time
		listed.Tx.CommitAt = p.report.StartedAt
	}
	row, err := p.router.route(listed)
	if err != nil {
		return err
	}
	selected, err := p.noteIfRequested(&row)
	if !selected {
		return err
	}
	// The guard can check only the rows that were visible before it was made. Making it here, once the listing has
	// begun, ensures that for every listed row.
	if p.guard == nil {
		p.guard, err = p.newGuard(ctx, ofAggregates)
		if err != nil {
			return err
		}
	}
	if listed.Table != p.admitted {
		if err := routing.RefuseMigration(p.cfg, listed.Table); err != nil {
			return err
		}
		if err := routing.RequireZones(ctx, p.cfg, p.ServerZones, listed.Table); err != nil {
			return err
		}
		p.admitted = listed.Table
	}
	return p.add(ctx, &row, keys.Get(row.table.name))
}

// inPeriod reports whether a listed row was created between --since and --until. If the time zone of the creation times
// is uncertain, the source lists the rows that are within the period in any plausible zone. Replaying all of those
// would send hours of events that nobody asked for.
func (p *plan) inPeriod(listed *database.Listed, clocks map[string]creation.Clock) bool {
	if listed.Made.IsZero() || clocks == nil {
		return true
	}
	at := createdAt(listed, clocks)
	return !at.Before(p.Since) && (p.Until.IsZero() || at.Before(p.Until))
}

// createdAt returns the instant of a row's creation time, or else its commit time, which may be zero too.
func createdAt(listed *database.Listed, clocks map[string]creation.Clock) time.Time {
	if listed.Made.IsZero() || clocks == nil {
		return listed.Tx.CommitAt
	}
	return clocks[listed.Table.String()].Instant(listed.Made)
}

// A rowVisitor receives a listed row, and the sort keys of the listing's tables.
type rowVisitor func(*database.Listed, *sortkey.Keys) error

// list calls visit for each row of the listing that passes the row filter. visit may call list again.
func (p *plan) list(ctx context.Context, what database.Listing, visit rowVisitor) error {
	db, err := p.Open()
	if err != nil {
		return err
	}
	if what.Columns == nil {
		what.Columns = p.columns
	}
	return db.List(ctx, what, func(listed []database.Listed) error {
		for i := range listed {
			if !p.router.router.Selects(&listed[i].Row) {
				continue
			}
			if err := visit(&listed[i], db.SortKeys()); err != nil {
				return err
			}
		}
		return nil
	})
}

// tables describes the selected tables.
func (p *plan) tables(ctx context.Context) ([]*source.Table, error) {
	db, err := p.Open()
	if err != nil {
		return nil, err
	}
	return collect.DescribeTables(ctx, db, p.columns)
}

// noteIfRequested reports whether a row has one of the requested ids and belongs to one of the requested aggregates.
// If so, it notes that those were found.
func (p *plan) noteIfRequested(row *routedRow) (bool, error) {
	if !p.ids.Admits(row.id) {
		return false, nil
	}
	selected, err := p.aggregates.Take(row.Row)
	if selected {
		p.ids.NoteFound(row.id)
	}
	return selected, err
}

// add holds a selected row back, or validates its record and appends it to the spool.
func (p *plan) add(ctx context.Context, row *routedRow, key sortkey.Key) error {
	p.report.Selected++
	whyHeldBack, unverified := p.guard.check(row)
	if whyHeldBack != "" {
		p.reportHeldBack(row, whyHeldBack)
		return nil
	}
	// The events of one key must be replayed in their original order, so check that the listing's order is reliable.
	if err := p.ties.add(row); err != nil {
		return err
	}
	if err := p.disputes.add(row, key); err != nil {
		return err
	}
	if err := p.encode(ctx, row); err != nil {
		return err
	}

	m := &row.message
	p.adapt(m, row.table)
	if row.refusal == nil && unverified { // any other row was published before, and so was due
		row.refusal = p.router.delays.Refusal(&row.Row, true)
	}
	if row.refusal == nil {
		row.refusal = kafka.Validate(p.producer, m)
	}
	if refusal := row.refusal; refusal != nil {
		return fault.New(fault.CodeEventRefused, fault.ExitRefused, nil, fmt.Sprintf("event %q of %s cannot be replayed: %s", cmdline.EventID(row.id), row.table.name, refusal.Detail),
			nothingSent, refusal.FullAdvice(), fault.Do("Or leave the event out with --where."))
	}

	p.report.Replayable++
	p.report.Topics[m.Topic]++
	p.targets[m.Topic] = p.targets[m.Topic].with(m)
	if unverified {
		p.report.Unverified++
	}
	if p.DryRun {
		return nil
	}
	return p.spool.add(m)
}

// adapt turns the message that the connector would publish into that of a replay.
func (p *plan) adapt(m *sink.Message, table *tableInfo) {
	m.Topic = cmp.Or(p.ToTopic, m.Topic)
	// A table does not record log positions, and a wrong one would mislead a consumer.
	if table.positionHeader != "" {
		i := slices.IndexFunc(m.Headers, func(h sink.Header) bool { return h.Name == table.positionHeader })
		if i >= 0 {
			m.Headers = slices.Delete(m.Headers, i, i+1)
		}
	}
	m.Headers = append(m.Headers, p.replayHeader)
	// The record gets the time at which it is sent. With an old timestamp, Kafka could delete it before it is read.
	m.Timestamp = time.Time{}
}

// encode gives a row its final value, or its refusal, if that depends on a schema.
func (p *plan) encode(ctx context.Context, row *routedRow) error {
	if row.refusal != nil || !p.cfg.UsesRegistry() {
		return nil //nolint:nilerr // the row keeps its refusal
	}
	m, err := p.Encoder.Message(ctx, row.Row)
	if refusal, rejected := errors.AsType[*sink.Refusal](err); rejected {
		row.refusal = refusal
		return nil
	}
	row.message = m
	return err
}

const maxHeldExamples = 5

// reportHeldBack adds a row that is not sent to the report.
func (p *plan) reportHeldBack(row *routedRow, reason evidence.Reason) {
	r := &p.report
	id := cmdline.EventID(row.id)
	i := slices.IndexFunc(r.Held, func(h Held) bool { return h.Reason == string(reason) })
	if i < 0 {
		i = len(r.Held)
		r.Held = append(r.Held, Held{Reason: string(reason), Detail: p.guard.explain(row, reason)})
	}
	r.Held[i].Rows++
	if r.Held[i].Rows <= maxHeldExamples {
		r.Held[i].Examples = append(r.Held[i].Examples, id)
	}
	if len(p.IDs) > 0 {
		r.NotSent = append(r.NotSent, id)
	}
}

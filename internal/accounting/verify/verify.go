// Package verify is `outboxd verify`. [Run] compares the connector's Kafka topics with the outbox tables, or with the
// topics of another relay such as Debezium.
//
// Package collect reads the rows and records, and package compare matches them. A row without a record need not be
// lost: it may be pending, parked or skipped. Kafka cannot tell which, so package evidence answers that from the
// checkpoint and the log.
package verify

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Options holds the options of Run.
type Options struct {
	Since, Until time.Time // limit the rows by time; zero means unbounded
	FromID, ToID string    // limit the rows by id
	Aggregates   []string  // limit the rows to the aggregates with these ids
	Where        string    // limit the rows by an SQL condition
	ID           string    // location of a record's id: header:NAME or json:$.path; by default where outboxd puts it
	Against      string    // compare with another relay's topics, which have this prefix, instead of the tables
	DeadLetter   string    // dead-letter topic, if any
	Dir          string    // for temporary files; by default the system's

	OnlyBytes bool // as in compare.Options
	Adopted   bool // as in evidence.Today
	// Wait is how long the connector may take to deliver the listed rows; it always gets a few seconds.
	Wait time.Duration

	// Example, if not nil, is called for each finding.
	Example func(compare.Finding) error
	// Answers, if not nil, receives an Answer for each event, provided that FromID and ToID select only a few, or that
	// Aggregates and Where select at most MaxListed.
	Answers func([]Answer)
	// Progress is called periodically with what is being read and how much is done. total is 0 if unknown.
	Progress func(what string, done, total int64)
}

// SelectsByValue reports whether Aggregates or Where is set.
func (o *Options) SelectsByValue() bool { return len(o.Aggregates) > 0 || o.Where != "" }

// Run compares the connector's topics with the outbox rows or, if Against is set, with another relay's topics.
func Run(ctx context.Context, c *config.Config, conn Connector, o Options) (compare.Report, error) {
	if o.Against == "" {
		conn.Kafka = collect.StableTopics(conn.Kafka, command.OpenTransactionWait)
	}
	collector, err := collect.New(c, conn.Kafka, o.ID, o.Progress)
	if err != nil {
		return compare.Report{}, err
	}
	v := &verifier{Options: o, Collector: collector, Connector: conn, cfg: c}
	v.deadLetters = &optionalDeadLetters{DeadLetters: conn.DeadLetters, topic: cmp.Or(o.DeadLetter, c.DeadLetterTopic)}
	if v.Against != "" {
		return v.compareTopics(ctx)
	}
	return v.compareTables(ctx)
}

// verifier is one run of Run.
type verifier struct {
	Options
	*collect.Collector
	Connector
	deadLetters *optionalDeadLetters
	cfg         *config.Config
	inquiry     *inquiry // nil unless the caller wants Answers
}

// compareTables compares the outbox tables with the topics their rows go to.
func (v *verifier) compareTables(ctx context.Context) (report compare.Report, err error) {
	options := compare.Options{
		Dir:         v.Dir,
		OnFinding:   v.Example,
		Progress:    v.Progress,
		ReportExtra: v.comparesAllRows(),
		OnlyBytes:   v.OnlyBytes,
		Encode:      v.Kafka.EncodeFunc(ctx),
		IsTenant:    v.cfg.IsTenant,

		EventsReadAt:  time.Now(),
		KeysMayChange: v.cfg.KeysMayChange(),
		RowsSince:     v.Since,
	}
	if v.Answers != nil && (v.SelectsByValue() || (v.FromID != "" && v.ToID != "")) {
		v.inquiry = newInquiry(v)
		options.OnOutcome = v.inquiry.addOutcome
	}
	rowStatuses, err := v.newStatuses(ctx)
	if err != nil {
		return report, err
	}
	options.Accepts = rowStatuses.accepts
	options.MayLackTombstones = func() bool {
		return v.PublishesTombstones() && (!v.comparesAllRows() || rowStatuses.audit.AnyDeleted(func(string) bool { return true }))
	}
	comparison, err := compare.New(options)
	if err != nil {
		return report, err
	}
	defer comparison.Close()

	// A connector may be running, so the next three steps must keep their order:
	//  1. List the rows.
	//  2. Find out from the checkpoint and the log which rows were delivered. That holds only for rows listed earlier.
	//  3. Read the topics' end offsets. The record of every delivered row is then before them.
	notFound, err := v.addRows(ctx, rowStatuses.audit, comparison)
	if err != nil {
		return report, err
	}
	if err := rowStatuses.prove(ctx); err != nil {
		return report, err
	}
	rowStatuses.consultLosses(ctx)
	if err := rowStatuses.findBreaks(ctx, v.Topics()); err != nil {
		return report, command.BrokersError(err)
	}
	if err := v.addRecords(ctx, rowStatuses, comparison); err != nil {
		return report, command.BrokersError(err)
	}
	report, err = comparison.Compare(rowStatuses)
	if err != nil {
		return report, err
	}
	if err := rowStatuses.complete(&report, v.Since, v.Example); err != nil {
		return report, err
	}
	report.NotFound, report.GrownUnderTraffic = notFound, v.GrownUnderTraffic()
	report.MovedAt = rowStatuses.audit.MovedAt(comparison.OldestRecord())
	if report.Counts[compare.Undecided] > 0 && rowStatuses.proof.AwaitsCensus() {
		report.AwaitsCensus = v.mayBeRunning(ctx)
	}
	if report.Unsettled() {
		report.NotRunning = !v.mayBeRunning(ctx)
	}
	if v.inquiry != nil {
		v.Answers(v.inquiry.answers(ctx, rowStatuses.proof, report))
	}
	return report, nil
}

// addRecords adds the records that the listed rows may have.
func (v *verifier) addRecords(ctx context.Context, rowStatuses *statuses, comparison *compare.Comparison) error {
	if v.comparesAllRows() {
		extents, missing, err := v.Kafka.Extents(ctx, v.Topics(), time.Time{})
		if err != nil {
			return err
		}
		return v.AddRecords(ctx, extents, missing, comparison)
	}
	search := collect.Search{Audit: rowStatuses.audit, NeedsRecord: rowStatuses.needsRecord}
	if rowStatuses.proof.PendingEvents > 0 { // they may have been published since the checkpoint
		search.Newest = rowStatuses.proof.LastCommit()
	}
	if v.selectsAllSince() {
		// The search only begins there. A row's time may be in another zone than assumed, and a broker's search by time
		// finds nothing if it comes to a segment that compaction has emptied.
		search.Newest = v.Since
	}
	return v.FindRecords(ctx, comparison, search)
}

func (v *verifier) comparesAllRows() bool { return v.Since.IsZero() && v.selectsAllSince() }

// selectsAllSince reports whether no option but Since limits the rows.
func (v *verifier) selectsAllSince() bool {
	return v.Until.IsZero() && v.FromID == "" && v.ToID == "" && !v.SelectsByValue()
}

// addRows lists the rows, and adds them to comparison and to audit. notFound has those of v.Aggregates that have none.
func (v *verifier) addRows(ctx context.Context, audit *evidence.Audit, comparison *compare.Comparison) (notFound []string, _ error) {
	aggregates, err := collect.NewAggregates(v.cfg, v.Aggregates)
	if err != nil {
		return nil, err
	}
	ofAggregates, err := aggregates.Condition(func() ([]*source.Table, error) {
		return collect.DescribeTables(ctx, v.DB, collect.Columns(v.cfg, func(*source.Table) {}))
	})
	if err != nil {
		return nil, err
	}
	listing := database.Listing{
		Since:  v.Since,
		Until:  v.Until,
		FromID: v.FromID,
		ToID:   v.ToID,
		Where:  collect.BothConditions(v.Where, ofAggregates),
		Columns: collect.Columns(v.cfg, func(t *source.Table) {
			audit.AddTable(t)
			v.inquiry.addTable(t)
		}),
	}
	err = v.DB.List(ctx, listing, func(listed []database.Listed) error {
		for i := range listed {
			v.CountProgress("rows", collect.UnknownTotal)
			row := &listed[i]
			selected, err := aggregates.Take(row.Row)
			if err != nil {
				return err
			}
			if !selected {
				continue
			}
			if !v.Selects(&row.Row) {
				v.inquiry.addIgnored(row)
				continue
			}
			event, err := v.CollectRow(row)
			if err != nil {
				return err
			}
			audit.AddRow(&event.Origin, &row.Row)
			v.inquiry.addEvent(&event)
			if err := comparison.AddEvent(&event); err != nil {
				return err
			}
		}
		return nil
	})
	return aggregates.Missing(), err
}

// compareTopics implements `outboxd verify --against PREFIX`. Another relay, such as Debezium, publishes the same rows
// to topics with that prefix, so shadow.orders is compared with this connector's topic orders. No table is read: this
// connector's records are the expected events.
func (v *verifier) compareTopics(ctx context.Context) (compare.Report, error) {
	if !v.comparesAllRows() {
		return compare.Report{}, fault.Config(fault.CodeConfig, "Omit those flags, or omit --against.", nil,
			"--since, --until, --from-id, --to-id, --aggregate and --where select table rows, so they cannot be combined with --against")
	}
	if err := v.CheckIDLocation(); err != nil {
		return compare.Report{}, err
	}
	comparison, err := compare.New(compare.Options{
		Dir:         v.Dir,
		OnFinding:   v.Example,
		Progress:    v.Progress,
		ReportExtra: true,
		OtherRelay:  true,
	})
	if err != nil {
		return compare.Report{}, err
	}
	defer comparison.Close()

	ours, theirs, err := v.pairTopics(ctx)
	if err != nil {
		return compare.Report{}, err
	}
	if err := v.addOurRecords(ctx, ours, comparison); err != nil {
		return compare.Report{}, err
	}
	if err := v.addTheirRecords(ctx, theirs, comparison); err != nil {
		return compare.Report{}, err
	}
	return comparison.Compare(nil) // there are no rows, and so no statuses
}

// pairTopics returns the event topics that exist both without and with the other relay's prefix.
func (v *verifier) pairTopics(ctx context.Context) (ours, theirs []string, _ error) {
	all, err := v.Kafka.Topics(ctx)
	if err != nil {
		return nil, nil, err
	}
	for _, topic := range all {
		own, prefixed := strings.CutPrefix(topic, v.Against)
		holdsState := v.cfg.IsStateTopic(own) || v.cfg.IsStateTopic(topic)
		if prefixed && own != "" && slices.Contains(all, own) && !holdsState {
			ours = append(ours, own)
			theirs = append(theirs, topic)
		}
	}
	if len(ours) == 0 {
		const fix = "Pass the prefix of the other relay's topics, such as `--against shadow.`, and grant Describe on both sets of topics."
		return nil, nil, fault.Config(fault.CodeConfig, fix, nil,
			"no topic exists both with and without the prefix %q", v.Against)
	}
	return ours, theirs, nil
}

// addOurRecords adds this connector's records as the expected events.
func (v *verifier) addOurRecords(ctx context.Context, topics []string, comparison *compare.Comparison) error {
	extents, _, err := v.Kafka.Extents(ctx, topics, time.Time{})
	if err != nil {
		return err
	}
	add := func(r *kafkaconn.Record) error {
		v.CountProgress("records of this connector", collect.UnknownTotal)
		return comparison.AddRecordAsEvent(v.ParseRecord(r))
	}
	return v.Kafka.ReadRetained(ctx, extents, add, func(e kafkaconn.Extent) {
		comparison.ExpireEvents(e.Topic, e.Partition, e.Start)
	})
}

// addTheirRecords adds the other relay's records, under the topic names without the prefix.
func (v *verifier) addTheirRecords(ctx context.Context, topics []string, comparison *compare.Comparison) error {
	extents, missing, err := v.Kafka.Extents(ctx, topics, time.Time{})
	if err != nil {
		return err
	}
	ranges := collect.ExtentsOf(extents)
	for i := range ranges {
		ranges[i].Topic = strings.TrimPrefix(ranges[i].Topic, v.Against)
	}
	comparison.SetExtents(ranges, missing)

	add := func(r *kafkaconn.Record) error {
		v.CountProgress("records of the other relay", collect.UnknownTotal)
		record := v.ParseRecord(r)
		record.Topic = strings.TrimPrefix(record.Topic, v.Against)
		return comparison.AddRecord(record)
	}
	return v.Kafka.ReadRetained(ctx, extents, add, func(e kafkaconn.Extent) {
		comparison.ExpireRecords(strings.TrimPrefix(e.Topic, v.Against), e.Partition, e.Start)
	})
}

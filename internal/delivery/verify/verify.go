// Package verify is `outboxd verify`: it compares the outbox tables, or another relay's topics, with the topics.
package verify

import (
	"context"
	"encoding/hex"
	"fmt"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/delivery/collect"
	"github.com/outboxd/outboxd/internal/delivery/ledger"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/kafkaconn"
	"github.com/outboxd/outboxd/source"
)

// Options holds the options of Run.
type Options struct {
	Since, Until time.Time // limit the rows by time; zero means unbounded
	FromID, ToID string    // limit the rows by id
	ID           string    // location of a record's id: header:NAME or json:$.path; by default where outboxd puts it
	Against      string    // compare with another relay's topics, which have this prefix, instead of the tables
	DeadLetter   string    // dead-letter topic, if any
	Dir          string    // for temporary files; by default the system's

	// Wait is how long the connector may take to deliver the listed rows; it always gets a few seconds.
	Wait time.Duration

	Example func(compare.Finding) error
	// Progress is called periodically with what is being read and how much is done. total is 0 if unknown.
	Progress func(what string, done, total int64)
}

// Run compares the connector's topics with the outbox rows or, if Against is set, with another relay's topics.
func Run(ctx context.Context, c *config.Config, v Options, log *zap.Logger) (compare.Report, error) {
	if c.Sink != "kafka" {
		return compare.Report{}, fault.Config(fault.CodeConfig, "Set OUTBOXD_SINK=kafka and OUTBOXD_KAFKA_BROKERS.", nil, "verify reads Kafka topics, but the sink is %s", c.Sink)
	}
	collector, err := collect.New(c, v.ID, v.Progress)
	if err != nil {
		return compare.Report{}, err
	}
	run := &verifier{Options: v, Collector: collector, cfg: c, log: log, conn: components.KafkaConn(c)}
	if v.Against != "" {
		return run.compareTopics(ctx)
	}
	return run.compareTables(ctx)
}

// verifier is one run of Run.
type verifier struct {
	Options
	*collect.Collector
	cfg  *config.Config
	log  *zap.Logger
	conn kafkaconn.Cluster
}

// compareTables compares the outbox tables with the topics their rows go to.
func (v *verifier) compareTables(ctx context.Context) (report compare.Report, err error) {
	cmp, err := compare.New(compare.Options{Dir: v.Dir, OnFinding: v.Example, ReportExtra: v.unbounded(), Encode: v.EncodeFunc(ctx)})
	if err != nil {
		return report, err
	}
	defer cmp.Close()
	db, err := components.NewSource(v.cfg, v.cfg.Source.Login, nil, v.log)
	if err != nil {
		return report, err
	}
	lister, ok := db.(source.Lister)
	if !ok {
		return report, fmt.Errorf("verify: source %s cannot list rows", v.cfg.Source.Scheme)
	}
	if err := v.addRows(ctx, lister, cmp); err != nil {
		return report, err
	}
	saved, progress := v.connectorProgress(ctx, db, lister) // must precede the query for the topics' end offsets
	cmp.SetProgress(progress)
	if exclusions, err := ledger.Parse(saved.Ledger); err == nil { // without it, the rows are reported as missing
		cmp.SetExcluded(func(o compare.Origin) bool {
			m := exclusions.Lookup(o.Table, o.ID, o.Created)
			return m.Accepted || m.Kind == ledger.Skipped && m.Listed
		})
	}
	for _, s := range saved.Skipped {
		ids := [][]byte{[]byte(s.ID)}
		if text, binary := strings.CutPrefix(s.ID, "0x"); binary { // it may also be text that looks like hexadecimal
			if id, err := hex.DecodeString(text); err == nil {
				ids = append(ids, id)
			}
		}
		for _, id := range ids {
			if err := cmp.AddSkipped(s.Topic, id); err != nil {
				return report, err
			}
		}
	}
	since := v.Since
	if !since.IsZero() {
		if oldest := v.Oldest(); !oldest.IsZero() && oldest.Before(since) { // a timestamp column can predate the row's creation
			since = oldest
		}
		since = since.Add(-time.Hour) // allow for clock skew
	}
	extents, missing, err := v.conn.Extents(ctx, v.Topics(), since)
	if err != nil {
		return report, err
	}
	if err := v.AddRecords(ctx, extents, missing, cmp); err != nil {
		return report, err
	}
	if v.DeadLetter != "" {
		if err := v.addParked(ctx, cmp); err != nil {
			return report, err
		}
	}
	return cmp.Compare()
}

func (v *verifier) unbounded() bool {
	return v.Since.IsZero() && v.Until.IsZero() && v.FromID == "" && v.ToID == ""
}

// addRows adds the records that the rows should have produced.
func (v *verifier) addRows(ctx context.Context, lister source.Lister, cmp *compare.Comparison) error {
	what := source.Listing{Since: v.Since, Until: v.Until, FromID: v.FromID, ToID: v.ToID, Columns: components.IDColumns(v.cfg)}
	return lister.List(ctx, what, func(listed []source.Listed) error {
		for i := range listed {
			if err := v.AddRow(&listed[i], cmp); err != nil {
				return err
			}
			v.Count("rows", 0)
		}
		return nil
	})
}

// addParked adds the events in the dead-letter topic. If that topic does not exist, nothing is parked.
func (v *verifier) addParked(ctx context.Context, cmp *compare.Comparison) error {
	extents, missing, err := v.conn.Extents(ctx, []string{v.DeadLetter}, time.Time{})
	if kafkaconn.Denied(err) { // without the ACL, the broker does not reveal whether it exists
		cmp.SetUnreadDeadLetters(v.DeadLetter)
		return nil
	}
	if err != nil || len(missing) > 0 {
		return err
	}
	return v.conn.Read(ctx, extents, func(r *kafkaconn.Record) error {
		id, _ := r.Header("outboxd-dl-id")
		topic, _ := r.Header("outboxd-dl-topic")
		if id == nil {
			return nil
		}
		return cmp.AddParked(string(topic), id)
	})
}

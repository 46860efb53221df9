// Package replay is `outboxd replay`: it publishes delivered rows again. It takes no lease and saves no checkpoint, so
// it can run beside the connector.
//
// A replay has two phases. The first lists the requested rows, and collects their records in a queue called the spool.
// The second sends the spool. Everything is therefore validated before the first event is sent, exactly the confirmed
// events are sent, and a slow replay keeps no transaction open in the database.
//
// A row is held back if it has not been delivered, or if it would overtake an earlier event of its aggregate that has
// not. If an order has the events 1, 2 and 3, and 2 is parked, then only 1 is replayed.
//
// A table does not keep the order in which its rows were committed, so they are sent by their sort key. A row's rank is
// its place in that order, and rows with equal sort keys have the same rank. A replay is refused if it might reorder an
// aggregate, which here is the rows of a table that have the same topic and record key. Two such rows can raise two
// kinds of doubt:
//
//   - A tie: the sort key is the creation time, and both rows were created at 12:00:00.
//   - A dispute: their times or transaction ids suggest the opposite order.
package replay

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

// Options holds the options of Run. A row must match every selector that is set.
type Options struct {
	IDs          []string  // event ids, as cmdline.EventID formats them
	Aggregates   []string  // aggregate ids, in the same form
	Since, Until time.Time // zero means unbounded
	Where        string    // an SQL condition
	Table        string    // name or alias of one configured table

	ToTopic        string // replaces each event's topic
	Rate           int    // events per second; 0 means unlimited
	AllowCompacted bool
	DryRun         bool
	Dir            string // for the temporary file; by default the system's
	Reason         string // for the audit log

	// Confirm, if not nil, is called before the first event is sent. An error cancels the replay.
	Confirm func(*Report) error
	// Progress is called periodically with what is being done and how much of it. total is 0 if unknown. It must not
	// be nil.
	Progress func(what string, done, total int64)
}

// describe returns the selectors and the target for the audit log.
func (o Options) describe() string {
	var flags []string
	add := func(flag string, values ...string) {
		for _, v := range values {
			if v != "" {
				flags = append(flags, fmt.Sprintf("--%s %q", flag, v))
			}
		}
	}
	add("id", o.IDs...)
	add("aggregate", o.Aggregates...)
	if !o.Since.IsZero() {
		add("since", o.Since.UTC().Format(time.RFC3339))
	}
	if !o.Until.IsZero() {
		add("until", o.Until.UTC().Format(time.RFC3339))
	}
	add("where", o.Where)
	add("table", o.Table)
	add("to-topic", o.ToTopic)
	return strings.Join(flags, " ")
}

// Connector is everything outside the process that a replay uses.
type Connector struct {
	// Open returns a source that lists the rows of the selected tables. Each has its own session, so one can list rows
	// while another is still doing so.
	Open func() (database.TableReader, error)
	// Clocks returns, by selected table, how to convert its creation times to instants.
	Clocks func(context.Context) (map[string]creation.Clock, error)
	// Prove returns the evidence of which rows were delivered. It covers the rows that were visible before the call.
	// watch receives the pending rows.
	Prove func(ctx context.Context, watch func([]source.Row)) (*evidence.Proof, error)
	// Purged returns what outboxd has noted about its purging. It is zero if that is nothing, or cannot be read.
	Purged func(context.Context) checkpoint.PurgeNote

	// ServerZones is that of database.TableReader.
	ServerZones func(context.Context) ([]*time.Location, error)

	Today   evidence.Today
	Encoder routing.EncodingRouter // used only for selected rows, so that the others need no schema
	Sink    kafka.Config           // the connector's
}

// Report is the plan of a replay and, once events were sent, its result.
type Report struct {
	DryRun     bool             `json:"dryRun"`
	StartedAt  time.Time        `json:"startedAt"`  // the value of the replay header
	Selected   int64            `json:"selected"`   // rows that match the selectors
	Replayable int64            `json:"replayable"` // selected rows that are not held back
	Unverified int64            `json:"unverified"` // replayable rows too old to be proven delivered
	Sent       int64            `json:"sent"`       // acknowledged by Kafka
	Topics     map[string]int64 `json:"topics"`     // replayable rows by target
	Held       []Held           `json:"held"`
	NotFound   []string         `json:"notFound"` // requested event and aggregate ids that match no row
	NotSent    []string         `json:"notSent"`  // requested event ids that are held back
	// Deleted, unless it is "", says why the selection may lack events whose rows are gone.
	Deleted string `json:"-"`
}

// checkComplete returns an error if something that was requested by its id is not replayed.
func (r *Report) checkComplete() error {
	var found []string
	if len(r.NotFound) > 0 {
		found = append(found, fmt.Sprintf("no selected row has the id %.100q", r.NotFound))
	}
	if len(r.NotSent) > 0 {
		found = append(found, fmt.Sprintf("the events %.100q are held back", r.NotSent))
	}
	if len(found) == 0 {
		return nil
	}
	return fault.New(fault.CodeReplayIncomplete, fault.ExitFailure, nil, strings.Join(found, ", and "),
		fault.Detail("The other events are not affected. The output says why an event is held back."),
		fault.Do("An id must match exactly (0x… if it is binary), and its row must still exist and match the other selectors."))
}

// Held counts the selected rows that are held back, and so not sent, for one reason.
type Held struct {
	Reason   string   `json:"reason"` // an evidence.Reason, "behind_pending" or "behind_parked"
	Detail   string   `json:"detail"`
	Rows     int64    `json:"rows"`
	Examples []string `json:"examples"` // the first few event ids
}

var nothingSent = fault.Detail("Nothing was sent.")

// Run publishes delivered rows again. The report is nil if the rows could not be read, and may accompany an error
// otherwise.
func Run(ctx context.Context, c *config.Config, conn Connector, o Options, log *zap.Logger) (*Report, error) {
	p, err := newPlan(c, conn, o, log)
	if err != nil {
		return nil, err
	}
	defer p.spool.close()
	if err := p.build(ctx); err != nil {
		return nil, err
	}
	report := &p.report
	report.Deleted, err = p.findDeleted(ctx)
	if err != nil {
		return nil, err
	}
	for _, topic := range slices.Sorted(maps.Keys(report.Topics)) {
		if err := checkTarget(ctx, p.producer, topic, p.targets[topic], o.AllowCompacted); err != nil {
			return report, err
		}
	}
	if o.DryRun {
		return report, report.checkComplete()
	}
	if o.Confirm != nil && report.Replayable > 0 {
		if err := o.Confirm(report); err != nil {
			return nil, err
		}
	}

	// The audit line comes first, so that a replay that is killed leaves one too.
	after := fmt.Sprintf("sending %d of %d events, marked %s", report.Replayable, report.Selected, report.StartedAt.Format(time.RFC3339))
	command.Audit(log, "replay", c.Name+": "+o.describe(), "", after, o.Reason) // a replay has no earlier state to record
	if report.Replayable > 0 {
		if err := p.send(ctx); err != nil {
			return report, err
		}
	}
	return report, report.checkComplete()
}

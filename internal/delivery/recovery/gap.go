package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/components"
	"github.com/outboxd/outboxd/internal/delivery/collect"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/internal/kafkaconn"
	"github.com/outboxd/outboxd/internal/retry"
	"github.com/outboxd/outboxd/source"
)

// gap is the result of comparing the tables and the readable log with Kafka.
type gap struct {
	compare.Gap
	plan       *Plan
	selector   *Selector
	changes    []string
	needsOwner bool // only the maintenance user may repair the publication
	complete   bool // the log holds every row after the lost position
	hadGaps    bool // the ledger records a gap

	tablesWithRows int
	tied           bool   // some rows of a table have equal ranks
	timed          bool   // some rows have a creation time
	lastTx         string // of the rows in the log
}

// errLogUnreadable wraps the fault of a log that turned out to be unreadable after the planned position.
var errLogUnreadable = errors.New("the remaining log cannot be read")

// findGap plans the new position and compares. The caller closes the result's plan.
func (r *recoverer) findGap(ctx context.Context) (*gap, error) {
	// A promoted MariaDB replica is foreign, yet its binlog continues the checkpoint's.
	g, err := r.compare(ctx, !command.IsForeign(r.failure) || r.cfg.Source.MySQL())
	if errors.Is(err, errLogUnreadable) {
		r.log.Info("using only the tables", zap.Error(err))
		return r.compare(ctx, false)
	}
	return g, err
}

func (r *recoverer) compare(ctx context.Context, useLog bool) (*gap, error) {
	restart, err := r.db.PlanRestart(ctx, r.position(), useLog)
	needsOwner := fault.Is(err, fault.CodeGrantMissing) && len(restart.Changes) > 0 && r.cfg.Maintenance.Login.URL != ""
	if needsOwner { // the session is opened only to verify that it reaches the same database
		var session source.Maintenance
		if session, err = components.OpenMaintenance(ctx, r.cfg, r.log); err == nil {
			session.Close()
		}
	}
	if err != nil {
		return nil, command.Unreachable(err, command.DatabaseUnreachable, command.DatabaseFix)
	}
	rules := Rules{Since: r.Since, AllMissing: r.AllMissing, Intent: r.intent, Ledger: r.ledger, Filtered: r.cfg.Snapshot.Where != ""}
	intent := &rules.Intent
	intent.Start, intent.Holes = restart.From, intent.Holes || restart.Holes
	intent.Complete = restart.Complete && (intent.Complete || !r.resumed)
	intent.ReusedIDs = intent.ReusedIDs || r.failure != nil && r.failure.Code == fault.CodeDiverged && !command.IsForeign(r.failure)

	v, err := collect.New(r.cfg, "", r.Progress)
	if err != nil {
		return nil, err
	}
	cmp, err := compare.New(compare.Options{Dir: r.Dir, Encode: v.EncodeFunc(ctx)})
	if err != nil {
		return nil, err
	}
	defer cmp.Close()
	g := &gap{changes: restart.Changes, needsOwner: needsOwner, complete: intent.Complete, hadGaps: HasGaps(r.ledger, slices.Collect(maps.Keys(r.ledger.Tables)))}
	if err := r.addTableRows(ctx, v, cmp, g); err != nil {
		return nil, err
	}
	if err := r.addLogRows(ctx, v, cmp, g, restart.From); err != nil {
		return nil, err
	}
	extents, missing, err := stableExtents(ctx, components.KafkaConn(r.cfg), v.Topics())
	if err == nil {
		err = v.AddRecords(ctx, extents, missing, cmp)
	}
	if err == nil {
		err = r.readDeadLetters(ctx, &rules)
	}
	if err != nil {
		return nil, command.Unreachable(err, command.BrokersUnreachable, command.BrokersFix)
	}

	err = r.selectRows(cmp, g, rules, false)
	if rows := g.selector; err == nil && intent.Holes && rows.Counts.FromTable > 0 && rows.Counts.FromLog > 0 {
		// The rows that the log lacks lie among those that it has, so only the table has them all in order.
		g.plan.Close()
		err = r.selectRows(cmp, g, rules, true)
	}
	if err != nil {
		return nil, err
	}
	if r.AllMissing || !r.Since.IsZero() { // another attempt must not take the chosen rows for delivered
		g.selector.Intent.Complete = false
	}
	return g, nil
}

// selectRows sets the plan of g.
func (r *recoverer) selectRows(cmp *compare.Comparison, g *gap, rules Rules, preferTable bool) (err error) {
	if g.plan, err = NewPlan(r.Dir); err != nil {
		return err
	}
	g.selector = NewSelector(rules, g.plan)
	g.Gap, err = cmp.FindGap(compare.GapOptions{
		SavedAt: rules.Intent.SavedAt, ReusedIDs: rules.Intent.ReusedIDs, PreferTable: preferTable, Tied: g.tied,
		SharedIDs: len(r.cfg.Tables) > 1, Overrun: g.hadGaps || rules.Intent.Holes || r.AllMissing || rules.Intent.Complete,
		Delivered: g.selector.Delivered, Absent: g.selector.Absent,
	})
	if err == nil {
		err = g.plan.Seal()
	}
	if err != nil {
		g.plan.Close()
	}
	return err
}

func (r *recoverer) addTableRows(ctx context.Context, v *collect.Collector, cmp *compare.Comparison, g *gap) error {
	var previous source.Listed
	err := r.db.List(ctx, source.Listing{Ordered: true, Columns: components.IDColumns(r.cfg)}, func(rows []source.Listed) error {
		for i := range rows {
			row := &rows[i]
			if !v.Selects(&row.Row) {
				continue
			}
			if row.Table != previous.Table {
				g.tablesWithRows++
			}
			g.tied = g.tied || row.Table == previous.Table && row.Rank == previous.Rank
			previous, g.timed = *row, g.timed || !row.Made.IsZero()
			e, _, err := v.EventOf(row)      // a rejected row has no record, and the engine handles it
			if e.At = row.Made; err == nil { // a commit time may be that of an update
				err = cmp.AddEvent(&e)
			}
			if err != nil {
				return err
			}
			v.Count("rows", 0)
		}
		return nil
	})
	if err == nil && !r.Since.IsZero() && g.tablesWithRows > 0 && !g.timed {
		return fault.Config(fault.CodeConfig, "Name the column in OUTBOXD_COLUMN_TIMESTAMP, or use --accept-gap REASON, with --all-missing to publish doubtful rows too.", nil,
			"--since needs a creation time, which the outbox rows do not have")
	}
	return command.Unreachable(err, command.DatabaseUnreachable, command.DatabaseFix)
}

// addLogRows adds the rows of the log after from, which include every later row that addTableRows has seen.
func (r *recoverer) addLogRows(ctx context.Context, v *collect.Collector, cmp *compare.Comparison, g *gap, from source.Position) error {
	if from == "" {
		return nil
	}
	mark, err := r.db.Mark(ctx)
	if err != nil {
		return command.Unreachable(err, command.DatabaseUnreachable, command.DatabaseFix)
	}
	var rank int64
	err = r.db.Unread(ctx, from, mark, func(rows []source.Row) error {
		for _, row := range rows {
			if g.lastTx = row.Tx.ID; !v.Selects(&row) {
				continue
			}
			rank++
			e, _, err := v.EventOf(&source.Listed{Row: row, Made: row.Tx.CommitAt, Rank: rank})
			if err != nil {
				return err
			}
			e.Origin.InLog = true
			if err := cmp.AddEvent(&e); err != nil {
				return err
			}
			v.Count("rows in the log", 0)
		}
		return nil
	})
	switch {
	case errors.Is(err, source.ErrAdvanced):
		return fault.Config(fault.CodeLeaseHeld, "Stop that instance, even for a dry run.", nil, "an instance is active")
	case isUnreadableLog(err):
		return fmt.Errorf("%w: %w", errLogUnreadable, err)
	}
	return command.Unreachable(err, command.DatabaseUnreachable, command.DatabaseFix)
}

// stableTimeout exceeds Kafka's default transaction timeout.
const stableTimeout = 90 * time.Second

// stableExtents waits until the topics' current records are readable. Another producer's open transaction hides the
// records after its start, which would then be published twice.
func stableExtents(ctx context.Context, conn kafkaconn.Cluster, topics []string) ([]kafkaconn.Extent, []string, error) {
	type partition struct {
		topic string
		n     int32
	}
	ends := map[partition]int64{}
	for began := time.Now(); ; {
		extents, missing, err := conn.Extents(ctx, topics, time.Time{})
		open := ""
		for i := range extents {
			e := &extents[i]
			p := partition{e.Topic, e.Partition}
			if _, seen := ends[p]; !seen {
				ends[p] = e.End
			}
			if e.End = e.Stable; e.Stable < ends[p] {
				open = fmt.Sprintf("%s/%d", e.Topic, e.Partition)
			}
		}
		switch {
		case err != nil || open == "":
			return extents, missing, err
		case time.Since(began) > stableTimeout:
			return nil, nil, &fault.Error{Code: fault.CodeWrongState, Exit: fault.ExitFailure, Found: "an open Kafka transaction hides the end of partition " + open,
				Fix: "Nothing was changed. Try again when it has ended; see docs/runbooks.md#hanging-kafka-transactions."}
		}
		if err := retry.Sleep(ctx, command.PollInterval); err != nil {
			return nil, nil, err
		}
	}
}

// readDeadLetters sets Parked and Lettered. A parked row whose letter is missing is published, which parks it again.
func (r *recoverer) readDeadLetters(ctx context.Context, rules *Rules) error {
	rules.Parked, rules.Lettered = RowIDs{}, RowIDs{}
	letters := components.NewDeadLetters(r.cfg)
	entries, err := letters.Extend(ctx, r.stored.Checkpoint.Parked)
	if err != nil {
		return err
	}
	r.stored.Checkpoint.Parked = entries // saved with the intent
	if _, err := letters.ParkedEvents(ctx, entries, rules.Parked.Add); err != nil {
		return err
	}
	recorded := func(table string) bool {
		t := r.ledger.Tables[table]
		return t != nil && t.Recorded && !slices.ContainsFunc(t.Exclusions, func(e ledger.Exclusion) bool { return e.Kind == ledger.Unverified && !e.Accepted })
	}
	if rules.Intent.SavedAt.IsZero() || len(r.ledger.Tables) > 0 && !slices.ContainsFunc(slices.Collect(maps.Keys(r.ledger.Tables)), func(t string) bool { return !recorded(t) }) {
		return nil
	}
	conn := components.KafkaConn(r.cfg)
	extents, _, err := conn.Extents(ctx, []string{r.cfg.DeadLetterTopic}, time.Time{})
	if kafkaconn.Denied(err) { // so the connector has not parked anything
		return nil
	}
	if err != nil {
		return err
	}
	return conn.Read(ctx, extents, func(letter *kafkaconn.Record) error {
		header := func(name string) []byte {
			value, _ := letter.Header("outboxd-dl-" + name)
			return value
		}
		// A letter after the checkpoint was neither in an entry nor dropped.
		if table := string(header("table")); string(header("name")) == r.cfg.Name && !recorded(table) && !letter.Timestamp.After(rules.Intent.SavedAt) {
			rules.Lettered.Add(table, header("id"))
		}
		return nil
	})
}

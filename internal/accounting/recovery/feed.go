package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/keyrange"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
)

// A feed is a comparison together with the collector that converts rows and records for it.
type feed struct {
	collector  *collect.Collector
	comparison *compare.Comparison
}

// addRows adds the rows of the tables, and then those of the readable log, to a comparison. In shortcutScope, the rows
// that the checkpoint shows to be delivered are skimmed instead; see evidence.Recovery.Skim. If that turns out to be
// unsafe, it returns evidence.ErrCannotSkim, and the comparison must be repeated in a wider scope.
func (r *recoverer) addRows(ctx context.Context, to feed, g *gapSearch, within scope) error {
	if within == shortcutScope {
		shortcut, err := r.newShortcut(ctx)
		if err != nil {
			return err
		}
		g.shortcut = shortcut
	}
	r.reportStep(StepRows)
	if err := r.addTableRows(ctx, to, g); err != nil {
		return err
	}
	if err := r.addLogRows(ctx, to, g); err != nil {
		return err
	}

	rowsMayHaveBypassedLog := r.takeBypassReport()
	if rowsMayHaveBypassedLog {
		g.intent.Complete = false // reading the log from intent.Start does not yield every undelivered row
		g.intent.Holes = true     // and the absent rows may lie between those that it does yield
	}
	g.setLogComplete(g.intent.Complete)

	if r.skims(g) {
		return r.requireSafeShortcut(g)
	}
	return nil
}

// skims reports whether rows are skimmed. None are if only a sample of the rows is listed, as a forecast may do.
func (r *recoverer) skims(g *gapSearch) bool { return g.shortcut != nil && r.sample == nil }

// requireSafeShortcut returns an error, after the last row, unless it suffices to compare the rows that were not skimmed
// with the last records of each partition.
func (r *recoverer) requireSafeShortcut(g *gapSearch) error {
	// An application that deletes its rows may have deleted unpublished ones, which no recovery can publish. The sign
	// of such an application is an orphan, and finding one may take the older records.
	_, orphansMatter := g.audit.OrphansMatterSince(r.describeApplication())
	// If the log has holes, a missing row need not be among the newest.
	if (orphansMatter && !g.audit.OrphansPrecedePurge()) || g.intent.Holes {
		return evidence.ErrCannotSkim
	}
	// Without keys, one missing row makes a real recovery compare all rows. A forecast must see what that would see.
	for name := range g.tables {
		if r.forecasting && g.audit.LacksKeys(name) && !r.sortKey(name).ByCommit {
			return evidence.ErrCannotSkim
		}
	}
	return g.selector.CheckSkim()
}

// addTableRows lists the tables in snapshot order, and adds their rows.
func (r *recoverer) addTableRows(ctx context.Context, to feed, g *gapSearch) error {
	var listing source.Listing
	if r.sample != nil {
		listing = r.sample.Listing
	}
	listing.Ordered = true
	listing.Transient = true
	listing.Columns = g.columns

	var previous source.Listed
	anyCreationTime := false
	var listed int64
	err := r.Capabilities.ListSkimming(ctx, listing, r.skimmer(to, g), func(rows []source.Listed) error {
		listed += int64(len(rows))
		defer g.audit.Detach(rows[0].Table) // the listing reuses the memory of rows
		name := rows[0].Table.String()
		for i := range rows {
			row := &rows[i]
			if !to.collector.Selects(&row.Row) || g.selector.WasSkimmed(name, row) {
				continue
			}
			// Rows of equal rank may have been committed in either order, which a later step must check if they belong
			// to one aggregate.
			if row.Table == previous.Table && row.Rank == previous.Rank {
				g.hasTies = true
			}
			anyCreationTime = anyCreationTime || !row.Made.IsZero()
			previous = *row
			to.collector.CountProgress(StepRows, collect.UnknownTotal)

			if err := g.addTableRow(to, row); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return command.DatabaseError(err)
	}
	if r.automatic {
		r.log.Info("read the tables", zap.Int64("listed", listed), zap.Int64("summarized", g.selector.SkimmedRows()))
	}

	rowsLackTimes := previous.Table != nil && !anyCreationTime
	if rowsLackTimes && r.omitsOlderRows() {
		return message.Config(fault.CodeConfig, nil, "--since needs a creation time, which the outbox rows do not have", nothingChanged,
			advice.Do("Omit --since, pass `--since 1970-01-01` to select every row, or name the column in OUTBOXD_COLUMN_TIMESTAMP."))
	}
	return nil
}

// skimmer returns the function that selects the rows to list, or nil if that is all of them.
func (r *recoverer) skimmer(to feed, g *gapSearch) capability.Skimmer {
	if r.sample != nil && r.sample.recent.Column != "" {
		return selecting(func(string) keyrange.Selection { return r.sample.recent })
	}
	if !r.skims(g) {
		return nil
	}
	return func(t *source.Table, scan capability.Scan) (_ keyrange.Selection, err error) {
		var filter []string
		if r.cfg.Filters() { // only its values show whether a row is an event
			if filter, err = routing.MappedColumns(r.cfg, t); err != nil {
				return keyrange.Selection{}, err
			}
		}
		counting := func(columns []int, take func(*source.Listed) error) error {
			return scan(columns, func(row *source.Listed) error {
				to.collector.CountProgress(StepRows, collect.UnknownTotal)
				return take(row)
			})
		}
		return g.selector.Skim(t, counting, filter, to.collector.Selects)
	}
}

// selecting returns a capability.Skimmer that knows each table's selection already.
func selecting(of func(table string) keyrange.Selection) capability.Skimmer {
	return func(t *source.Table, _ capability.Scan) (keyrange.Selection, error) { return of(t.String()), nil }
}

// addTableRow adds a row of a table. A row that cannot be turned into a record is added too; the engine handles its
// rejection when the row is published.
func (g *gapSearch) addTableRow(to feed, row *source.Listed) error {
	event, err := to.collector.CollectRow(row)
	if err != nil {
		return err
	}
	g.selector.AddRow(&event.Origin, row)
	return g.addEvent(to, &event)
}

func (g *gapSearch) addEvent(to feed, event *compare.Event) error {
	if g.shortcut != nil {
		g.shortcut.noteCompared(event)
	}
	if g.tablesOf[event.Topic] == nil {
		g.tablesOf[event.Topic] = map[string]bool{}
	}
	g.tablesOf[event.Topic][event.Origin.Table] = true
	return to.comparison.AddEvent(event)
}

// addLogRows adds the rows of the log after the new position. It must follow addTableRows: the log end is then taken
// after the listing, so every listed row that was committed after the position is found in the log too.
func (r *recoverer) addLogRows(ctx context.Context, to feed, g *gapSearch) error {
	if g.noLogLeft() {
		return nil
	}
	logEnd, err := r.DB.Mark(ctx)
	if err != nil {
		return command.DatabaseError(err)
	}
	r.takeBypassReport() // discard the reports of earlier scans

	var rank int64
	// Unread scans the log between the two points without consuming it.
	err = r.DB.Unread(ctx, g.intent.Start, logEnd, func(rows []source.Row) error {
		for _, row := range rows {
			g.lastTx = row.Tx.ID
			if !to.collector.Selects(&row) {
				continue
			}
			rank++
			event, err := to.collector.CollectRow(&source.Listed{Row: row, Made: row.Tx.CommitAt, Rank: rank})
			if err != nil {
				return err
			}
			g.selector.AddLogRow(&event.Origin, &row)
			if err := g.addEvent(to, &event); err != nil {
				return err
			}
			to.collector.CountProgress(StepLogRows, collect.UnknownTotal)
		}
		return nil
	})
	switch {
	case errors.Is(err, source.ErrAdvanced):
		return fault.Config(fault.CodeLeaseHeld, "Stop every instance, even for a dry run.", nil, "an instance is active")
	case isUnreadableLog(err):
		return fmt.Errorf("%w: %w", errLogUnreadable, err)
	}
	return command.DatabaseError(err)
}

// addRecords reads the topics of the rows that were added to the comparison, and adds their records to it. The scope
// says how far back it reads: only the tail of each partition (shortcutScope), since the oldest row (tableScope), or
// everything. It sets r.topicsRead, g.missingTopics, g.trimmed and g.canWiden.
func (r *recoverer) addRecords(ctx context.Context, to feed, g *gapSearch, within scope) error {
	var since time.Time
	if within == tableScope {
		since = r.recordsSince(g, to.collector.Oldest())
	}
	r.topicsRead = to.collector.Topics()
	extents, missing, err := stableExtents(ctx, r.Kafka, r.topicsRead, since)
	if err != nil {
		return err
	}
	g.missingTopics = missing
	g.trimmed = slices.ContainsFunc(extents, func(e kafkaconn.Extent) bool { return e.Start > 0 })
	if within == shortcutScope {
		g.shortcut.trim(extents) // shortens them in place to their tails
	}
	g.canWiden = within == shortcutScope || slices.ContainsFunc(extents, kafkaconn.Extent.SkipsOlder)
	return to.collector.AddRecords(ctx, extents, missing, to.comparison)
}

// planRows compares the rows with Kafka and fills the plan of g.
func (r *recoverer) planRows(ctx context.Context, g *gapSearch, within scope) error {
	collector, err := collect.New(r.cfg, r.Kafka, "", r.Progress) // the records have their id where outboxd puts it
	if err != nil {
		return err
	}
	comparison, err := compare.New(compare.Options{
		Dir:      r.Dir,
		Progress: r.comparisonProgress,
		Encode:   r.Kafka.EncodeFunc(ctx),
		IsTenant: r.cfg.IsTenant,
		Accepts:  g.selector.Accepts,
		MayLackTombstones: func() bool {
			return collector.PublishesTombstones() && g.audit.AnyDeleted(func(string) bool { return true })
		},
	})
	if err != nil {
		return err
	}
	defer comparison.Close()
	to := feed{collector: collector, comparison: comparison}

	if err := r.addRows(ctx, to, g, within); err != nil {
		return err
	}
	r.reportStep(StepRecords)
	if err := r.addRecords(ctx, to, g, within); err != nil {
		return command.BrokersError(err)
	}
	if err := g.selectRows(comparison, r.gapOptions(g)); err != nil {
		return err
	}

	// Rows from the tables are published before those from the log. But if the log has holes, it may hold rows 1 and 3
	// and lack row 2. Only the table has all three in order, so select again, and prefer the table to the log.
	rows := g.selector.Counts
	usesBoth := rows.FromTable > 0 && rows.FromLog > 0
	if !g.intent.Holes || !usesBoth {
		return nil
	}
	if err := g.resetPlan(r.Dir); err != nil {
		return err
	}
	options := r.gapOptions(g)
	options.PreferTable = true
	return g.selectRows(comparison, options)
}

// comparisonProgress is compare.Options.Progress. The status of an automatic recovery has only the steps of this package.
func (r *recoverer) comparisonProgress(step string, done, total int64) {
	if r.automatic {
		step = StepRecords
	}
	r.Progress(step, done, total)
}

// gapOptions returns the options for selecting rows with the current selector of g.
func (r *recoverer) gapOptions(g *gapSearch) compare.GapOptions {
	overrun := r.mayHavePublishedPastGap(g)

	// Kafka may have a record with id 7 whose row is gone (an extra record), and lack row 5 of the same key. Publishing
	// 5 would then be out of order, unless the record is known to precede the gap or to be another connector's. That is
	// known if there is no overrun and the checkpoint has a tally. Otherwise the ids decide which came first.
	extraMayBeLater := overrun || r.stored.Checkpoint.Tally == ""

	readUntil := r.state.LastCommit()
	if r.resumed { // the state's last commit is then that of the rows that the first attempt has published
		readUntil = r.intent.SavedAt
	}
	return compare.GapOptions{
		Selector:          g.selector,
		Overrun:           overrun,
		RankExtra:         extraMayBeLater,
		OtherHistory:      r.hasOtherHistory(g),
		WasPublished:      g.selector.WasPublished,
		LacksLaterRows:    g.selector.LacksLaterRows,
		RanksCanRepeat:    g.hasTies,
		ObserveOrder:      r.forecasting,
		SortKey:           r.sortKey,
		FollowsCheckpoint: g.selector.FollowsCheckpoint,
		ReadUntil:         readUntil,
		TenantRowsDeleted: g.audit.AnyDeleted(r.cfg.IsTenant),
	}
}

// recordsSince returns the time from which tableScope reads, or zero for all records. oldest is the earliest timestamp
// that a row's record can have.
func (r *recoverer) recordsSince(g *gapSearch, oldest time.Time) time.Time {
	// If the application deletes its rows, some of the gap may be gone from the table. An orphan is a sign of such
	// deletions. Orphans can be older than every row, so the search may begin earlier.
	if since, matter := g.audit.OrphansMatterSince(r.describeApplication()); matter && since.Before(oldest) {
		oldest = since
	}
	const clockSkew = time.Minute
	if since := oldest.Add(-clockSkew); since.After(unixEpoch) {
		return since
	}
	return time.Time{}
}

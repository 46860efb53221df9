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
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// A comparer fills a gap, by feeding rows and records to a comparison.
type comparer struct {
	*job
	gap    *gap
	within scope
	sample *sample // the only rows to compare, or nil

	collector  *collect.Collector // converts the rows and records
	comparison *compare.Comparison
}

func (c *comparer) run(ctx context.Context) error {
	if err := c.compareRows(ctx); err != nil || !c.skims() {
		return err
	}
	return c.gap.selector.ConfirmSkim(func(rows *evidence.Unconfirmed) error { return searchUnconfirmed(ctx, c.job, c.gap, rows) })
}

// compareRows compares the rows with Kafka, and fills the plan.
func (c *comparer) compareRows(ctx context.Context) error {
	g := c.gap
	collector, err := collect.New(c.cfg, c.Kafka, "", c.Progress) // the records have their id where outboxd puts it
	if err != nil {
		return err
	}
	comparison, err := compare.New(compare.Options{
		Dir:      c.Dir,
		Progress: c.comparisonProgress,
		Encode:   c.Kafka.EncodeFunc(ctx),
		IsTenant: c.cfg.IsTenant,
		Accepts:  g.selector.Accepts,
		MayLackTombstones: func() bool {
			return collector.PublishesTombstones() && g.audit.AnyDeleted(func(string) bool { return true })
		},
	})
	if err != nil {
		return err
	}
	defer comparison.Close()
	c.collector, c.comparison = collector, comparison

	if err := c.addRows(ctx); err != nil {
		return err
	}
	c.reportStep(StepRecords)
	if err := c.addRecords(ctx); err != nil {
		return command.BrokersError(err)
	}
	if err := g.selectRows(comparison, c.gapOptions()); err != nil {
		return err
	}

	// Rows from the tables are published before those from the log. But if the log has holes, it may hold rows 1 and 3
	// and lack row 2. Only the table has all three in order, so select again, and prefer the table to the log. The
	// same goes for a log that has rows without the updates that completed them. A spot check may have shown that.
	// After a change of the publication, as when it has just gained updates, it suffices that the table has other values.
	rows := g.selector.Counts
	pg, isPostgres := c.DB.(database.Postgres)
	mayHideUpdates := g.intent.Holes && g.Completed > 0 && !c.cfg.IgnoresUpdates()
	lacksValues := isPostgres && (mayHideUpdates || pg.HiddenUpdates().IsMarked(g.intent.Lost))
	lacksRows := g.intent.Holes && rows.FromTable > 0
	if rows.FromLog == 0 || (!lacksRows && !lacksValues) {
		return nil
	}
	if err := g.resetPlan(c.Dir); err != nil {
		return err
	}
	options := c.gapOptions()
	options.PreferTable = true
	return g.selectRows(comparison, options)
}

// comparisonProgress is compare.Options.Progress. An instance's status has only the steps of this package.
func (c *comparer) comparisonProgress(step string, done, total int64) {
	if c.mode.reportsSteps {
		step = StepRecords
	}
	c.Progress(step, done, total)
}

// addRows adds the rows of the tables, and then those of the readable log, to a comparison. In shortcutScope, the rows
// that the checkpoint shows to be delivered are skimmed instead; see evidence.Recovery.Skim. If that turns out to be
// unsafe, it returns evidence.ErrCannotSkim, and the comparison must be repeated in a wider scope.
func (c *comparer) addRows(ctx context.Context) error {
	g := c.gap
	if c.within == shortcutScope {
		if err := c.beginShortcut(ctx); err != nil {
			return err
		}
	}
	c.reportStep(StepRows)
	if err := c.addTableRows(ctx); err != nil {
		return err
	}
	if err := c.addLogRows(ctx); err != nil {
		return err
	}

	rowsMayHaveBypassedLog := c.takeBypassReport()
	if rowsMayHaveBypassedLog {
		g.intent.Complete = false // reading the log from intent.Start does not yield every undelivered row
		g.intent.Holes = true     // and the absent rows may lie between those that it does yield
	}
	g.setLogComplete(g.intent.Complete)

	if c.skims() {
		return c.requireSafeShortcut()
	}
	return nil
}

// beginShortcut gives the gap an empty shortcut. It precedes the first listing, so that the horizon also precedes the
// rows that are committed during that listing.
func (c *comparer) beginShortcut(ctx context.Context) error {
	s := &shortcut{tails: map[string]*tail{}, margin: tailMargin}
	c.gap.shortcut = s
	if c.sample != nil {
		s.margin = sampleMargin
	}
	pg, isPostgres := c.DB.(database.Postgres)
	if !isPostgres || c.mode.rehearsal { // the horizon is for executing the plan
		return nil
	}
	xid, relations, err := pg.Horizon(ctx)
	s.horizon = &horizon{xid: xid, relations: relations}
	return command.DatabaseError(err)
}

// skims reports whether rows are skimmed. None are if only a sample of the rows is listed, as a forecast may do.
func (c *comparer) skims() bool { return c.within == shortcutScope && c.sample == nil }

// requireSafeShortcut returns an error, after the last row, unless it suffices to compare the rows that were not skimmed
// with the last records of each partition.
func (c *comparer) requireSafeShortcut() error {
	g := c.gap
	// An application that deletes its rows may have deleted unpublished ones, which no recovery can publish. The sign
	// of such an application is an orphan, and finding one may take the older records.
	_, orphansMatter := g.audit.OrphansMatterSince(c.describeApplication(g.intent.SavedAt))
	// If the log has holes, a missing row need not be among the newest.
	if (orphansMatter && !g.audit.OrphansPrecedePurge()) || g.intent.Holes {
		return evidence.ErrCannotSkim
	}
	// Without keys, one missing row makes a real recovery compare all rows. A forecast must see what that would see.
	for name := range g.tables {
		if c.mode.rehearsal && g.audit.LacksKeys(name) && !c.sortKey(name).ByCommit {
			return evidence.ErrCannotSkim
		}
	}
	return g.selector.CheckSkim()
}

// addTableRows lists the tables in snapshot order, and adds their rows.
func (c *comparer) addTableRows(ctx context.Context) error {
	g := c.gap
	var listing database.Listing
	if c.sample != nil {
		listing = c.sample.Listing
	}
	listing.Ordered = true
	listing.Transient = true
	listing.Columns = g.columns
	listing.Skim = c.skimmer()

	var previous database.Listed
	anyCreationTime := false
	var listed int64
	err := c.DB.List(ctx, listing, func(rows []database.Listed) error {
		listed += int64(len(rows))
		defer g.audit.Detach(rows[0].Table) // the listing reuses the memory of rows
		name := rows[0].Table.String()
		for i := range rows {
			row := &rows[i]
			if !c.collector.Selects(&row.Row) || g.selector.WasSkimmed(name, row) {
				continue
			}
			// Rows of equal rank may have been committed in either order, which a later step must check if they belong
			// to one aggregate.
			if row.Table == previous.Table && row.Rank == previous.Rank {
				g.hasTies = true
			}
			anyCreationTime = anyCreationTime || !row.Made.IsZero()
			previous = *row
			c.collector.CountProgress(StepRows, collect.UnknownTotal)

			if err := c.addTableRow(row); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return command.DatabaseError(err)
	}
	if c.mode.reportsSteps {
		c.log.Info("read the tables", zap.Int64("listed", listed), zap.Int64("summarized", g.selector.SkimmedRows()))
	}

	rowsLackTimes := previous.Table != nil && !anyCreationTime
	if rowsLackTimes && c.omitsOlderRows() {
		return fault.New(fault.CodeConfig, fault.ExitConfig, nil, "--since needs a creation time, which the outbox rows do not have", nothingChanged,
			fault.Do("Omit --since, pass `--since 1970-01-01` to select every row, or name the column in OUTBOXD_COLUMN_TIMESTAMP."))
	}
	return nil
}

// skimmer returns the function that selects the rows to list, or nil if that is all of them.
func (c *comparer) skimmer() database.Skimmer {
	if c.sample != nil && c.sample.recent.Column != "" {
		return selecting(func(string) database.Selection { return c.sample.recent })
	}
	if !c.skims() {
		return nil
	}
	return func(t *source.Table, scan database.Scan) (_ database.Selection, err error) {
		var filter []string
		if c.cfg.Filters() { // only its values show whether a row is an event
			if filter, err = routing.MappedColumns(c.cfg, t); err != nil {
				return database.Selection{}, err
			}
		}
		counting := func(columns []int, take func(*database.Listed) error) error {
			return scan(columns, func(row *database.Listed) error {
				c.collector.CountProgress(StepRows, collect.UnknownTotal)
				return take(row)
			})
		}
		return c.gap.selector.Skim(t, counting, filter, c.collector.Selects)
	}
}

// selecting returns a database.Skimmer that knows each table's selection already.
func selecting(of func(table string) database.Selection) database.Skimmer {
	return func(t *source.Table, _ database.Scan) (database.Selection, error) { return of(t.String()), nil }
}

// addTableRow adds a row of a table. A row that cannot be turned into a record is added too; the engine handles its
// rejection when the row is published.
func (c *comparer) addTableRow(row *database.Listed) error {
	event, err := c.collector.CollectRow(row)
	if err != nil {
		return err
	}
	event.Erased = c.collector.HasEmptyPayload(&row.Row)
	c.gap.selector.AddRow(&event.Origin, row)
	return c.addEvent(&event)
}

func (c *comparer) addEvent(event *compare.Event) error {
	g := c.gap
	if g.shortcut != nil {
		g.shortcut.noteCompared(event)
	}
	if g.tablesOf[event.Topic] == nil {
		g.tablesOf[event.Topic] = map[string]bool{}
	}
	g.tablesOf[event.Topic][event.Origin.Table] = true
	return c.comparison.AddEvent(event)
}

// addLogRows adds the rows of the log after the new position. It must follow addTableRows: the log end is then taken
// after the listing, so every listed row that was committed after the position is found in the log too.
func (c *comparer) addLogRows(ctx context.Context) error {
	g := c.gap
	if g.noLogLeft() {
		return nil
	}
	logEnd, err := c.DB.LogEnd(ctx)
	if err != nil {
		return command.DatabaseError(err)
	}
	c.takeBypassReport() // discard the reports of earlier scans

	var rank int64
	// ScanLog reads the log between the two points without consuming it.
	err = c.DB.ScanLog(ctx, g.intent.Start, logEnd, func(rows []source.Row) error {
		for _, row := range rows {
			g.lastTx = row.Tx.ID
			if !c.collector.Selects(&row) {
				continue
			}
			rank++
			event, err := c.collector.CollectRow(&database.Listed{Row: row, Made: row.Tx.CommitAt, Rank: rank})
			if err != nil {
				return err
			}
			g.selector.AddLogRow(&event.Origin, &row)
			if err := c.addEvent(&event); err != nil {
				return err
			}
			c.collector.CountProgress(StepLogRows, collect.UnknownTotal)
		}
		return nil
	})
	switch {
	case errors.Is(err, database.ErrAdvanced) && c.previews: // an instance has published those rows; see isOutdated
		return nil
	case errors.Is(err, database.ErrAdvanced):
		return fault.Config(fault.CodeLeaseHeld, "Stop every instance.", nil, "an instance reads the log without the lease")
	case isUnreadableLog(err):
		return fmt.Errorf("%w: %w", errLogUnreadable, err)
	}
	return command.DatabaseError(err)
}

// addRecords reads the topics of the rows that were added to the comparison, and adds their records to it. The scope
// says how far back it reads: only the tail of each partition (shortcutScope), since the oldest row (tableScope), or
// everything. It sets g.topics, g.missingTopics, g.partitions, g.trimmed and g.canWiden.
func (c *comparer) addRecords(ctx context.Context) error {
	g := c.gap
	var since time.Time
	if c.within == tableScope {
		since = c.recordsSince(c.collector.Oldest())
	}
	g.topics = c.collector.Topics()
	if c.mode.repairsEarlier {
		if _, err := c.findBreaks(ctx, g.diagnosis.state, g.topics); err != nil {
			return err
		}
	}
	extents, missing, err := stableExtents(ctx, c.Kafka, g.topics, since)
	if err != nil {
		return err
	}
	g.missingTopics = missing
	for _, e := range extents {
		g.partitions = append(g.partitions, evidence.PartitionRange{Topic: e.Topic, Partition: e.Partition, Start: e.Start, End: e.End})
	}
	g.trimmed = slices.ContainsFunc(extents, func(e kafkaconn.Extent) bool { return e.Start > 0 })
	if c.within == shortcutScope {
		g.shortcut.trim(extents) // shortens them in place to their tails
	}
	g.canWiden = c.within == shortcutScope || slices.ContainsFunc(extents, kafkaconn.Extent.SkipsOlder)
	return c.collector.AddRecords(ctx, extents, missing, c.comparison)
}

// gapOptions returns the options for selecting rows with the current selector of g.
func (c *comparer) gapOptions() compare.GapOptions {
	g := c.gap
	overrun := g.mayHavePublishedPastGap()

	// Kafka may have a record with id 7 whose row is gone (an extra record), and lack row 5 of the same key. Publishing
	// 5 would then be out of order, unless the record is known to precede the gap or to be another connector's. That is
	// known if there is no overrun and the checkpoint has a tally. Otherwise the ids decide which came first.
	extraMayBeLater := overrun || g.diagnosis.stored.Checkpoint.Tally == ""

	readUntil := g.diagnosis.state.LastCommit()
	if g.diagnosis.resumed { // the state's last commit is then that of the rows that the first attempt has published
		readUntil = g.diagnosis.intent.SavedAt
	}
	return compare.GapOptions{
		Selector:             g.selector,
		Overrun:              overrun,
		RankExtra:            extraMayBeLater,
		OtherHistory:         g.hasOtherHistory(),
		WasPublished:         g.selector.WasPublished,
		WasWrittenByRecovery: g.selector.WasWrittenByRecovery,
		LacksLaterRows:       g.selector.LacksLaterRows,
		AnyParked:            len(g.diagnosis.stored.Checkpoint.Parked) > 0,
		MayReorder:           c.AllowReorder,
		RestoresTopics:       c.mode.confirmed && !c.skipsRejected(g.diagnosis),
		RanksCanRepeat:       g.hasTies,
		ObserveOrder:         c.mode.rehearsal,
		SortKey:              c.sortKey,
		FollowsCheckpoint:    g.selector.FollowsCheckpoint,
		ReadUntil:            readUntil,
		TenantRowsDeleted:    g.audit.AnyDeleted(c.cfg.IsTenant),
	}
}

// recordsSince returns the time from which tableScope reads, or zero for all records. oldest is the earliest timestamp
// that a row's record can have.
func (c *comparer) recordsSince(oldest time.Time) time.Time {
	g := c.gap
	// If the application deletes its rows, some of the gap may be gone from the table. An orphan is a sign of such
	// deletions. Orphans can be older than every row, so the search may begin earlier.
	if since, matter := g.audit.OrphansMatterSince(c.describeApplication(g.intent.SavedAt)); matter && since.Before(oldest) {
		oldest = since
	}
	const clockSkew = time.Minute
	if since := oldest.Add(-clockSkew); since.After(unixEpoch) {
		return since
	}
	return time.Time{}
}

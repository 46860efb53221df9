package evidence

import (
	"context"
	"errors"
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// When the settings change, a table's rows are listed if it has few, or if nothing else can describe them. The list stays
// in every later checkpoint.
const (
	fewRows       = 1000
	maxListedRows = source.MaxRowSetSize
)

// recordSettings records today's settings for each table. If its rows so far were published with other
// ones, it ends their period first. The ledger must be saved before any row is read.
//
// The tally gives the period bounds, such as "ids up to 30". Those are only roughly right if ids are out of order, and
// there are none for a table without integer ids or creation times. So the rows of small tables are listed too.
func (r *Recorder) recordSettings(ctx context.Context) {
	if r.cfg.Validated == nil || r.cfg.Recovering { // a recovery has recorded them with its plan
		return
	}
	r.assumeColumns(r.cfg.Validated())
	r.mu.Lock()
	last := r.state.ledger.Cluster
	r.mu.Unlock()
	limited, cancel := context.WithTimeout(ctx, tableQueryTimeout)
	defer cancel()
	r.today = todaysSettings{Today: r.cfg.Today, cluster: r.cfg.Today.cluster(limited, last)}

	// A table whose migration is refused keeps its settings, because the log may still have rows from before it.
	tables := slices.DeleteFunc(slices.Clone(r.cfg.Validated()), func(t *source.Table) bool { return r.columns.RefuseMigration(t) != nil })
	var listed map[string]source.RowSet
	if slices.ContainsFunc(tables, func(t *source.Table) bool { return r.isWorthListing(t, fewRows) }) {
		listed = r.listPublished(ctx)
	}
	if ctx.Err() != nil { // no row is read, and the next session tries again
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	left, change := map[string]bool{}, ""
	for _, t := range tables {
		if r.changeSettingsLocked(t, listed) {
			r.state.offsets.forgetEnds() // a topic that is no longer used may be deleted or recreated
			name, today := r.today.of(t)
			if periods := r.state.ledger.Tables[name].Periods; len(periods) > 0 {
				period := &periods[len(periods)-1]
				left[period.Key(name)] = true
				change = lastRunWith(name, r.today.difference(name, period.Settings, today))
			}
		}
	}
	r.state.setCluster(&r.today)
	r.encodingStale = true
	if len(left) > 0 {
		r.logMove(change, OffersFor(r.state.Offers(&Losses{}, r.cfg.Today), left))
	}
}

// logMove says what becomes of the rows of the place that the connector has just left.
func (r *Recorder) logMove(change string, offers []Offer) {
	if len(r.parkedAdvice.Fix) > 0 {
		r.cfg.Log.Warn("the place of the events has changed while events are parked, so later ones can overtake them",
			zap.String("found", change), zap.Stringer("fix", r.parkedAdvice))
	}
	switch {
	case len(offers) == 0: // nothing was published there
	case len(MissingOffers(offers)) > 0:
		r.cfg.Log.Warn("the events since the last change of the settings are missing here; their rows are not purged",
			zap.String("found", change), zap.Stringer("fix", Advise(offers, "")))
	default:
		const mistake = "If the change is a mistake, stop every instance and restore the setting. Then run `outboxd verify`, and follow its advice before you start one."
		r.cfg.Log.Warn("the place of the events has changed; earlier rows are purged only if they have a record here",
			zap.String("found", change), zap.Stringer("fix", fault.Join(fault.Do(mistake), Advise(offers, ""))))
	}
}

// listPublished returns the rows before the reader's last position, or nil if they cannot be listed.
func (r *Recorder) listPublished(ctx context.Context) map[string]source.RowSet {
	ctx, cancel := context.WithTimeout(ctx, tableQueryTimeout)
	defer cancel()
	if r.cfg.Tables == nil || r.baseline.wait(ctx) != nil {
		return nil
	}
	at := checkpoint.Checkpoint{Position: r.tally.latest()}
	r.SaveTo(&at)
	listed, err := r.cfg.Tables.published(ctx, at)
	if err != nil {
		r.cfg.Log.Debug("cannot list the rows that were published with the earlier settings", zap.Error(err))
	}
	return listed
}

// isWorthListing reports whether a table's settings have changed, and it has no bounds or at most limit rows were read.
func (r *Recorder) isWorthListing(t *source.Table, limit int64) bool {
	name, today := r.today.of(t)
	r.mu.Lock()
	defer r.mu.Unlock()
	if record := r.state.ledger.Tables[name]; record == nil || !record.Settings.Differ(today) {
		return false
	}
	read := r.tally.readSoFar(name)
	return read.Unbounded() || (0 < read.Count && read.Count <= limit)
}

// changeSettingsLocked makes today's settings those of a table. listed may have the rows that were published so far. It
// reports whether this is the first start at another place.
func (r *Recorder) changeSettingsLocked(t *source.Table, listed map[string]source.RowSet) (moved bool) {
	name, today := r.today.of(t)
	record := r.state.ledger.Tables[name]
	if record == nil || !today.Known() {
		return false
	}
	moved = record.Settings.OtherPlace(today) || record.BeforeRecovery.OtherPlace(today)
	if record.BeforeRecovery.Known() {
		record.BeforeRecovery = Settings{}
		r.encodingStale = true
	}
	if record.Settings.Known() && !record.Settings.Differ(today) {
		if last := &record.Settings; last.TopicBy != today.TopicBy || last.KeyBy != today.KeyBy {
			last.TopicBy, last.KeyBy = today.TopicBy, today.KeyBy
			r.encodingStale = true
		}
		return moved
	}
	rows, isListed := listed[name]
	if !isListed {
		rows = r.tally.readSoFar(name)
	}
	if record.Settings.Known() && !moved {
		r.cfg.Log.Info("the table is published with other settings from now on; its earlier events stay as they were delivered", zap.String("table", name))
	}
	record.Change(today, rows, r.tally.lastCommit())
	r.encodingStale = true
	return moved
}

// untilNewVersion returns how many of rows precede the first of a table version that the ledger has not seen. A
// migration may have changed the payload's type, or the table may be new.
func (r *Recorder) untilNewVersion(rows []source.Row) int {
	for i := range rows {
		if !r.today.version(rows[i].Table).recorded {
			return i
		}
	}
	return len(rows)
}

// recordVersion records the settings of a table's new version, none of whose rows has been counted yet.
func (r *Recorder) recordVersion(ctx context.Context, t *source.Table) {
	r.today.version(t).recorded = true
	var listed map[string]source.RowSet
	if r.isWorthListing(t, 0) { // bounds are better, because they include the earlier rows of this batch
		listed = r.listPublished(ctx)
	}
	if ctx.Err() != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeReportsLocked()
	r.changeSettingsLocked(t, listed)
}

var errTooManyRows = errors.New("the tables have too many rows")

package evidence

import (
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source/creation"
)

// MaxErased is how many deleted rows are taken for single cases, such as an operator's own DELETE, rather
// than for the application's habit. The rows of an Erasure do not count. Up to it a recovery goes on, and beyond it an operator must accept the gap. It is a
// judgement: a habit, even one that concerns only a rare type of event, soon exceeds it.
const MaxErased = 10

// minKept is how long rows must have stayed for their deletion to count as a clean-up by age. If they go sooner, a
// recovery asks, because they would not outlast a gap. The number is a judgement.
const minKept = 10 * time.Minute

// Cleanup says what outboxd itself may have deleted by purging, which takes only delivered rows. The zero value is
// nothing.
type Cleanup struct {
	PurgeAfter *time.Duration // OUTBOXD_PURGE_AFTER
	Purged     checkpoint.PurgeNote
}

// isPurging reports whether continuous purging is on and has deleted rows.
func (c Cleanup) isPurging() bool { return c.PurgeAfter != nil && !c.Purged.At.IsZero() }

// purgedUntil returns the latest commit time of a row that outboxd may have deleted. Continuous purging saves Purged.At
// only once a minute, so a margin is added for it.
func (c Cleanup) purgedUntil() time.Time {
	if c.PurgeAfter == nil {
		return c.Purged.At
	}
	return c.Purged.At.Add(2 * time.Minute)
}

// accountsForNewestRow reports whether the newest row that was read from a table is still there, or may have been
// purged by outboxd. To be purged, the row must have been committed before the purge, and have been old enough: today's
// purge of week-old rows does not explain why yesterday's row is gone.
func (c Cleanup) accountsForNewestRow(s tally.Summary) bool {
	tooYoung := !c.Purged.Cutoff.IsZero() && s.NewestCreated.After(c.Purged.Cutoff.Add(creation.ZoneMargin))
	committedAfterPurge := s.NewestDeleted.After(c.purgedUntil()) // NewestDeleted is zero if the row is still there
	return !committedAfterPurge && !tooYoung
}

// Orphans describes the records in Kafka that have no row. A record whose row still exists is called kept.
type Orphans struct {
	Newest time.Time // zero if there is no such record
	// AmongKept counts the orphans in the later half of the kept records. A job that deletes the oldest rows first would
	// not cause any. It is exact only up to MaxErased.
	AmongKept int64
	// OldestKept is the timestamp of the first record that has a row, or zero.
	OldestKept time.Time
}

// noneSince reports whether the kept records reach back to t, and no orphan is among them.
func (o Orphans) noneSince(t time.Time) bool {
	return !o.OldestKept.IsZero() && !o.OldestKept.After(t) && o.Newest.Before(o.OldestKept)
}

// Application describes the writer of the tables.
type Application struct {
	// SavedAt is when the checkpoint was saved.
	SavedAt time.Time
	// Entries is the number of entries in OUTBOXD_TABLES, and EntryOf returns the one that selects a table. An entry is
	// one table or a pattern. One application, with one way of cleaning up, writes all the tables of a pattern.
	Entries int
	EntryOf func(table string) string
	// IDsInOrder reports whether a table's ids rise with the rows' ages.
	IDsInOrder func(table string) bool
}

// A Sign is a reason to fear that rows of a gap were deleted.
type Sign int

// The signs.
const (
	NewestRowGone   Sign = iota // the last row that was read from a table is gone
	YoungRowsGone               // rows are gone that were too young for OUTBOXD_PURGE_AFTER
	RecordsLackRows             // Kafka has records whose rows are gone, and their age does not explain it
	NoRowsToExamine             // an entry has had no row since the first start
)

// Deletion is one occurrence of a Sign.
type Deletion struct {
	Sign  Sign
	Table string // "" unless the sign is about one table
	// Recent is set for NewestRowGone if the row was read within a day of the last save. An older one may be the last
	// row of an idle table, which a job has deleted in due course.
	Recent bool
}

// addSkipped tells the census which events were skipped or dropped. It is no sign of anything that their rows are gone,
// because only an operator's own statement can remove them.
func (a *Audit) addSkipped() {
	for name, t := range a.initialProof.state.ledger.Tables {
		for _, e := range t.Exclusions {
			if e.Kind == ledger.Skipped {
				a.census.AddSkipped(name, e.Rows.IDs)
			}
		}
	}
	for _, skipped := range a.initialProof.Checkpoint.Skipped {
		a.NameSkipped(skipped.Table, []byte(skipped.ID))
	}
}

// NameSkipped lets the audit recognize the deleted row of a skipped or dropped event whose id is not an integer. The
// ledger has only a hash of such an id. Any other event is ignored.
func (a *Audit) NameSkipped(table string, id []byte) {
	if match := a.initialProof.lookUp(Row{Table: table, ID: id}); match.Kind == ledger.Skipped && match.Listed {
		a.census.NameSkipped(table, id)
	}
}

// AnySkipped reports whether an event of a listed table was skipped or dropped.
func (a *Audit) AnySkipped() bool {
	for name := range a.tables {
		if slices.ContainsFunc(a.initialProof.state.Exclusions(name), func(e Exclusion) bool { return e.Kind == ledger.Skipped }) {
			return true
		}
	}
	return false
}

// erased returns how many rows of all tables are gone that no clean-up by age accounts for.
func (a *Audit) erased() (rows int64) {
	for name := range a.tables {
		switch s := a.census.Summary(name); {
		case s.Intact:
		case s.Gone.All <= MaxErased && a.cleanup.Purged.At.IsZero():
			rows += s.Gone.All
		default:
			rows += s.Gone.Young
		}
	}
	return rows
}

// lacksFewRows reports whether a table's deleted rows are single cases, and so say nothing about a gap. erased is the
// result of that method. all means that this holds for every row that it lacks, and young that it holds apart from a
// clean-up by age.
//
// An application's habit of deleting soon exceeds the limit, even if it concerns only one type of event. A habit that has
// just begun shows among the newest rows.
func lacksFewRows(gone tally.Gone, erased int64) (all, young bool) {
	few := gone.NewestKept && erased <= MaxErased
	all = few && gone.AllExact && gone.All <= MaxErased
	return all, all || (few && gone.YoungExact)
}

// Erased returns how many deleted rows Deletions has taken for single cases.
func (a *Audit) Erased(orphans Orphans) int64 {
	if rows := max(a.erased(), orphans.AmongKept); rows <= MaxErased && a.AnyDeleted(a.keepsNewestRows) {
		return rows
	}
	return 0
}

func (a *Audit) keepsNewestRows(table string) bool { return a.census.Summary(table).Gone.NewestKept }

// entryRows sums up the tables of one entry in OUTBOXD_TABLES.
type entryRows struct {
	inUse            bool // the application has left rows in them
	mayHaveDeletions bool // something other than outboxd may have deleted more than a few rows that were read
	mayLackYoungRows bool // and not only the oldest
	anyKept          bool // some row that was read is still there
	oldestKept       time.Time
}

// entries sums up the audit's tables by the entry of OUTBOXD_TABLES that selects them.
func (a *Audit) entries(app Application) map[string]*entryRows {
	entries := map[string]*entryRows{}
	erased := a.erased()
	for name, t := range a.tables {
		e := entries[app.EntryOf(name)]
		if e == nil {
			e = &entryRows{}
			entries[app.EntryOf(name)] = e
		}
		s := a.census.Summary(name)
		emptiedByPurge := s.LacksNewestRow() && a.cleanup.accountsForNewestRow(s)
		hasRowsSinceStart := t.notLeftOut > 0
		e.inUse = e.inUse || hasRowsSinceStart || emptiedByPurge || s.AnyErased
		if few, fewYoung := lacksFewRows(s.Gone, erased); a.mayLackReadRow(name) && !few {
			e.mayHaveDeletions = true
			e.mayLackYoungRows = e.mayLackYoungRows || !fewYoung
		}
		e.anyKept = e.anyKept || s.Kept
		e.oldestKept = earliest(e.oldestKept, s.OldestKept)
	}
	return entries
}

// mayLackReadRow reports whether a table may lack a row that was read.
func (a *Audit) mayLackReadRow(table string) bool {
	s := a.census.Summary(table)
	t := a.tables[table]
	hasHadRows := t.notLeftOut+t.leftOut > 0 || s.LacksNewestRow()
	return hasHadRows && !s.Intact
}

// AnyDeleted reports whether one of the selected tables may lack a row that was read, even an erased one.
func (a *Audit) AnyDeleted(selects func(table string) bool) bool {
	for name := range a.tables {
		if selects(name) && (a.mayLackReadRow(name) || a.census.Summary(name).AnyErased) {
			return true
		}
	}
	return false
}

// OrphansMatterSince returns the time from which Kafka must be searched for records without a row. It reports false if
// such records would show nothing: outboxd is purging rows itself, or no table lacks more than a few rows.
func (a *Audit) OrphansMatterSince(app Application) (since time.Time, matter bool) {
	if a.cleanup.isPurging() {
		return since, false
	}
	for _, e := range a.entries(app) {
		if !e.mayHaveDeletions {
			continue
		}
		// An old row that is still there shows that rows stay for long, so the search can begin at that row. Otherwise
		// it goes back to the last purge, because only the older records can show how long rows stay.
		from := a.cleanup.Purged.At
		keptFrom := e.oldestKept.Add(-creation.ZoneMargin)
		if isOld(e.oldestKept, app) && keptFrom.After(from) {
			from = keptFrom
		}
		if !matter || from.Before(since) {
			since = from
		}
		matter = true
	}
	return since, matter
}

// OrphansPrecedePurge reports whether the tally shows that every deleted row was committed before outboxd last purged.
// Their records are then no sign of anything, so Kafka need not be searched for them.
func (a *Audit) OrphansPrecedePurge() bool {
	for name := range a.tables {
		if a.census.LacksRowsAfter(name, a.cleanup.Purged.At) {
			return false
		}
	}
	return true
}

// Deletions estimates whether rows of a gap were deleted before a recovery could publish them. Such a row leaves no
// trace, so it looks at the rows that the connector read before the gap: if those are gone, later ones may be too.
//
// Rows 1 to 100 were read when the log was lost, and the table now has 41 to 120. Something deletes the oldest rows
// first, and has not reached those after 100. If the table had only 110 to 120, it may have deleted 101 to 109
// unpublished, and the operator must accept that.
//
// The result has the signs that rows of a gap may be gone. byAge reports that a sign was dismissed, because the rows
// were evidently deleted oldest first.
//
// Dismissing it is safe because the rows of a gap are younger than the rows that were read. Say that a job deletes the
// rows older than three days. While any row that was read is left, the job has not reached the gap. If the outage lasts
// longer than three days, no such row is left, and the sign is reported.
func (a *Audit) Deletions(app Application, orphans Orphans) (signs []Deletion, byAge bool) {
	entries := a.entries(app)

	// Kafka shows that rows were deleted, and outboxd's own purges do not account for them.
	_, orphansMatter := a.OrphansMatterSince(app)
	if orphansMatter && orphans.Newest.After(a.cleanup.purgedUntil()) {
		byAge = a.orphansAreOld(entries, orphans, app)
		if !byAge {
			signs = append(signs, Deletion{Sign: RecordsLackRows})
		}
	}

	// A table lacks the newest row that was read from it, or other rows that were too young to be purged.
	erased := a.erased()
	for _, name := range slices.Sorted(maps.Keys(a.tables)) {
		summary := a.census.Summary(name)
		_, fewYoung := lacksFewRows(summary.Gone, erased)
		newest := deletedRowTime(summary)
		unexplained := !a.cleanup.accountsForNewestRow(summary)
		switch {
		case unexplained && orphansMatter && len(a.tables) == 1 && a.LacksKeys(name) && orphans.noneSince(newest):
			// Right after an import, every row that was read is unverified, and without keys the tally cannot tell
			// such rows from the others. Kafka shows that they are still there.
		case unexplained && entries[app.EntryOf(name)].keepsRowsYoungerThan(newest, app):
			// This table is idle and its rows have aged out, while other tables of its pattern still have younger ones.
			byAge = true
		case unexplained:
			recent := app.SavedAt.Sub(newest) < 24*time.Hour
			signs = append(signs, Deletion{Sign: NewestRowGone, Table: name, Recent: recent})
		case a.census.DeletedEarly(name, app.IDsInOrder(name)) && !fewYoung:
			signs = append(signs, Deletion{Sign: YoungRowsGone, Table: name})
		}
	}

	// If an entry shows no rows at all, the application may be deleting each row as soon as it has written it.
	if a.cleanup.PurgeAfter == nil && countEntriesInUse(entries) < app.Entries {
		signs = append(signs, Deletion{Sign: NoRowsToExamine})
	}
	return signs, byAge
}

// deletedRowTime returns the time of the newest row that was read from a table, if that row is gone. That is its commit
// time, unless its creation time is earlier by more than a time zone can explain.
func deletedRowTime(s tally.Summary) time.Time {
	if s.NewestCreated.IsZero() {
		return s.NewestDeleted
	}
	return earliest(s.NewestDeleted, s.NewestCreated.Add(creation.ZoneMargin))
}

func countEntriesInUse(entries map[string]*entryRows) (n int) {
	for _, e := range entries {
		if e.inUse {
			n++
		}
	}
	return n
}

// orphansAreOld reports whether a clean-up by age explains the records without rows, apart from a few.
func (a *Audit) orphansAreOld(entries map[string]*entryRows, orphans Orphans, app Application) bool {
	// The tally knows nothing of a row that was published after the last save, and its deletion may be a new habit.
	followsTally := orphans.Newest.After(a.initialProof.state.LastCommit())
	for _, e := range entries {
		if !e.mayHaveDeletions {
			continue
		}
		// Compaction may have removed most orphans, so the tally must confirm that they are few.
		if orphans.AmongKept > MaxErased || (orphans.AmongKept > 0 && (e.mayLackYoungRows || followsTally)) {
			return false
		}
		// If a table has neither integer ids nor creation times, the tally cannot recognize a row that was read. A
		// record that has a row shows the same, provided that there is only one entry to which it can belong.
		recordShowsKeptRow := len(entries) == 1 && !orphans.OldestKept.IsZero()
		hasKeptRow := e.anyKept || recordShowsKeptRow
		// Deleting each row a moment after it was written is also "oldest first", but would reach a gap at once. So the
		// rows must be shown to stay for some time.
		rowsStayLong := isOld(e.oldestKept, app) || isOld(orphans.OldestKept, app) || isOld(orphans.Newest, app)
		if !hasKeptRow || !rowsStayLong {
			return false
		}
	}
	return true
}

// keepsRowsYoungerThan reports whether a deleted row was old in comparison with the rows that the entry still has.
//
// A job that deletes by age may leave some old rows behind, so the deleted row need not precede the oldest kept one. It
// must precede the point halfway between that row and the last save. With the oldest kept row from 08:00 and the last
// save at 12:00, a deleted row from 09:00 is old enough, and one from 11:00 is not.
func (e *entryRows) keepsRowsYoungerThan(deleted time.Time, app Application) bool {
	if !e.anyKept || !isOld(deleted, app) {
		return false
	}
	if e.oldestKept.IsZero() {
		return true
	}
	halfway := e.oldestKept.Add(app.SavedAt.Sub(e.oldestKept) / 2)
	return deleted.Before(halfway)
}

// isOld reports whether t, which may be zero, lies well before the last save.
func isOld(t time.Time, app Application) bool { return !t.IsZero() && app.SavedAt.Sub(t) >= minKept }

// earliest returns the earlier of two times, where zero means unknown.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// WasPurged reports whether outboxd has ever purged rows.
func (a *Audit) WasPurged() bool { return !a.cleanup.Purged.At.IsZero() }

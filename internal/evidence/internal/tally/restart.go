package tally

import "slices"

// restarts describes the rows that were read before a table's spans were discarded.
//
// The ids 1 to 100 are read, the table is truncated, and a later transaction inserts id 1 again. The span 1-100 would
// pass off the next 99 new rows as read, so the spans begin again. Of the ids up to 100, the tally then knows only that
// they may have been read for earlier rows.
type restarts struct {
	restarted         bool
	highBeforeRestart int64
}

// mayBeNew reports whether a row may be newer than every row that was read, rather than one of them that is read again.
func (t *table) mayBeNew(r row, commit int64) bool {
	// MariaDB's commit times are whole seconds, so an equal one may belong to a later transaction.
	sameWholeSecond := commit == t.lastCommit && commit%microsPerSecond == 0
	mayBeLaterCommit := commit > t.lastCommit || sameWholeSecond
	return mayBeLaterCommit || t.isNewerThanAllRead(r)
}

// isNewerThanAllRead reports whether a row was created after every row that was read.
func (t *table) isNewerThanAllRead(r row) bool {
	return t.newestCreated != 0 && r.created > t.newestCreated
}

// restart discards the spans, of which there must be at least one, and remembers the highest id that they had.
func (t *table) restart() {
	high := t.highestKey()
	if t.restarted {
		high = max(high, t.highBeforeRestart)
	}
	t.restarts = restarts{restarted: true, highBeforeRestart: high}
	t.spans = nil
	t.witness = Witness{}
}

// mayPredateRestart reports whether an id may have been read before the spans were restarted.
func (r *restarts) mayPredateRestart(id int64) bool { return r.restarted && id <= r.highBeforeRestart }

// Restart discards a table's spans of integer keys, because other rows may have those keys now, as after TRUNCATE.
// Spans of creation times are kept.
func (t *Tally) Restart(name string) {
	i := t.indexOf(name)
	if i < 0 {
		return
	}
	changed := t.tables[i].clone()
	numbered := changed.numbered()
	if numbered.integerIDs && len(numbered.spans) > 0 {
		numbered.restart()
	}
	t.tables = slices.Clone(t.tables)
	t.tables[i] = changed
}

// KeepPublished notes that a table's ids up to highest were published, although their rows are gone and no span has them.
func (t *Tally) KeepPublished(name string, highest int64) {
	i := t.indexOf(name)
	if i < 0 || !t.tables[i].integerIDs || highest <= t.tables[i].highestID() {
		return
	}
	changed := t.tables[i].clone()
	changed.restarts = restarts{restarted: true, highBeforeRestart: highest}
	t.tables = slices.Clone(t.tables)
	t.tables[i] = changed
}

// IsRewound reports whether a table's ids have gone back, and have yet to pass the highest that was read.
func (t *Tally) IsRewound(name string) bool {
	read := t.tableNamed(name)
	return read != nil && read.restarted && read.highBeforeRestart == read.highestID()
}

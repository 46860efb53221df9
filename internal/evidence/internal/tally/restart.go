package tally

import "slices"

// isNew reports whether a row may be newer than every row that was read, rather than one of them that is read again.
func (t *table) isNew(r row, commit int64) bool {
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
	high := t.spans[len(t.spans)-1].high
	if t.restarted {
		high = max(high, t.highBeforeRestart)
	}
	t.restarted = true
	t.highBeforeRestart = high
	t.spans = nil
	t.witness = Witness{}
}

// mayPredateRestart reports whether an id may have been read before the spans were restarted.
func (t *table) mayPredateRestart(id int64) bool { return t.restarted && id <= t.highBeforeRestart }

// Restart discards a table's spans of integer keys, because other rows may have those keys now, as after TRUNCATE.
// Spans of creation times are kept.
func (t *Tally) Restart(name string) {
	i := t.indexOf(name)
	if i < 0 {
		return
	}
	changed := t.tables[i].clone()
	// A table whose ids are not integers may have a second tally, keyed by a sequence column. If so, restart that one.
	numbered := changed.numbered()
	if numbered.integerIDs && len(numbered.spans) > 0 {
		numbered.restart()
	}
	t.tables = slices.Clone(t.tables)
	t.tables[i] = changed
}

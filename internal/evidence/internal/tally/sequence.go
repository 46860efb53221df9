package tally

import "github.com/outboxd/outboxd/source"

// sequencePrefix begins the name under which a second tally is stored, as if it were a table of its own.
//
// outboxd 0.3.0 does not know second tallies. After a downgrade it updates the first tally and saves the second
// unchanged. Their totals then differ, by which attachSequence recognizes the stale one.
const sequencePrefix = "\x00sequence\x00"

// sequenceOf returns the value of a row's sequence column, or 0.
func (l *layout) sequenceOf(r *source.Row) int64 {
	if l.sequence < 0 {
		return 0
	}
	n, _ := parseInteger(r.Values[l.sequence].Data)
	return n
}

// addToBoth counts a row in t, the first tally, and in t.bySequence, the second. sequence is the row's result of
// sequenceOf. The other arguments are those of add.
//
// In a table without keys, such as Debezium's, every row has the key 0, and the one span cannot show which row is
// missing. If the table has an auto-increment column, its sequence column, a second tally counts the same rows by that.
// Where the first tally says only "100 rows were read", the second says "the rows numbered 1 to 100".
func (t *table) addToBoth(l *layout, r row, sequence, commit int64, limit budget) {
	switch {
	case l.sequence < 0 || sequence <= 0: // the row has no number, and a second tally is of no use unless it has every row
		t.bySequence = nil
	case t.bySequence == nil || t.bySequence.idColumn != l.sequenceColumn:
		t.bySequence = t.beginSequence(l.sequenceColumn, sequence) // with the rows of t, which must not have r yet
	}
	// restarted means that a number was read twice, so the column does not identify rows.
	if second := t.bySequence; second != nil && !second.restarted {
		second.add(row{key: sequence, hash: r.hash}, commit, limit)
	}
	t.add(r, commit, limit)
}

// beginSequence returns a second tally that begins at the row numbered first.
//
// Say that first is 101, and that t has counted 100 rows. Their numbers are unknown, so they form one span that ends at
// 100. One of them may really be number 102, if its transaction committed before that of 101. The tally is therefore
// made partial, which means that a number near its beginning may have been read although it is in no span.
func (t *table) beginSequence(column string, first int64) *table {
	second := emptyTable(t.name, keying{idColumn: column, integerIDs: true}, t.partial)
	if earlier := total(t.spans); earlier.count > 0 {
		second.partial = true
		second.spans = []span{{high: first - 1, count: earlier.count, sum: earlier.sum, lastCommit: t.lastCommit}}
	}
	return second
}

// usableSequence returns the second tally if it is by that column and counts exactly the rows of t, and otherwise nil.
func (t *table) usableSequence(column string) *table {
	second := t.bySequence
	if second == nil || second.restarted {
		return nil
	}
	if second.idColumn != column || total(second.spans) != total(t.spans) {
		return nil
	}
	return second
}

// attachSequence gives a loaded second tally back to its table, if both count the same rows. One that has restarted is
// attached in any case, as a reminder that the column's values repeat.
func (t *Tally) attachSequence(second *table) {
	first := t.tableNamed(second.name)
	if first != nil && (second.restarted || total(second.spans) == total(first.spans)) {
		first.bySequence = second
	}
}

// numbered returns the tally that has the rows' numbers as its keys, and so the witness. A row's number is the value of
// its sequence column if there is a second tally, and otherwise its id. If the result lacks integerIDs, it has neither.
func (t *table) numbered() *table {
	if t.bySequence != nil {
		return t.bySequence
	}
	return t
}

package tally

import (
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
)

// Standing says whether a row can be among those that a tally has counted.
type Standing int

// The standings.
const (
	Ordinary  Standing = iota // nothing special is known about it
	Withheld                  // it was probably read, and then skipped or parked, so purging leaves it behind
	Doubtful                  // an exclusion may apply to it, or it may have bypassed the log
	Uncounted                 // it precedes the connector's start, or is known to follow the position
)

// Traits is what Census.Find needs to know about a row, besides its id.
type Traits struct {
	Created   int64 // the creation time, as a number that sorts like it but is no Unix time; see parseCreated
	Sequence  int64 // the value of Columns.Sequence, an auto-increment column, or 0
	Committed int64 // in Unix microseconds; 0 unless the server knows when the row was inserted
	Ordinal   int64 // among the counted rows of its table, from 1; 0 if the row was not counted
}

// counted reports whether the census has counted the row.
func (t Traits) counted() bool { return t.Ordinal > 0 }

// Census compares the rows of the tables with a tally, and so shows whether a table has rows that the connector never
// read, without a look at Kafka. If 90 rows with ids from 1 to 100 were read and the census finds 91, one of them was
// not. It also looks for the witnesses.
//
// Add every row before the first call of another method. It is not safe for concurrent use.
type Census struct {
	tally   Tally
	layouts layouts
	tables  map[string]*tableCensus
	cutoff  time.Time // see SetPurgeCutoff
	skipped map[string]skips

	erasures  map[string][]Erasure
	erasedIDs map[uint64]bool // their hashes

	// These describe the rows that were read.
	lastCommit int64            // the latest commit time in any table
	newest     map[string]int64 // by the name of a creation time column, the latest value in any table
}

// tableCensus is the census of one table.
type tableCensus struct {
	// table is the tally to compare with, and t.spans, t.witness and so on are its fields. It is nil if the table's
	// rows cannot be compared with a tally; see Tally.comparableTable.
	*table
	layout *layout // where the first row has its id, creation time and sequence number

	keysAreSequence    bool // the embedded tally is the one whose keys are sequence numbers; see addToBoth
	beganWithConnector bool // the table's tally began with the connector's first row

	whole  group   // all counted rows, to compare with the total of the spans
	groups []group // parallel to spans
	survivors

	// These serve Gone.
	skips      skips
	erased     erasures
	withheld   map[uint64]bool // the hashes of the rows with that standing
	newestFrom int64           // the lowest key of the newest rows that were read
	cachedGone *Gone           // nil until gone is called

	// highest is the row with the highest integer id or sequence number, which is highestID. A Rebuilder makes it the
	// witness of the new tally.
	highest   source.Row
	highestID int64

	// These concern the witness of the rows that were read, table.witness.
	witnessPresence presence // what the table now has under its id
	sameContent     bool     // the row with that id has the witness's content, whatever its creation time
	rowsUpToWitness int64    // Ordinary rows in a span whose key is at most that id; all of them if there is no witness

	// The left-out rows have a witness of their own, in Tally.LeftOut.
	leftOutWitness  Witness
	leftOutPresence presence // what the table now has under that witness's id
}

// NewCensus returns a census without rows.
func NewCensus(t Tally, columns ColumnsFunc) *Census {
	c := &Census{
		tally:   t,
		layouts: layouts{columns: columns},
		tables:  map[string]*tableCensus{},
		skipped: map[string]skips{},
		newest:  map[string]int64{},

		erasures:  map[string][]Erasure{},
		erasedIDs: map[uint64]bool{},
	}
	for _, counted := range t.tables {
		c.lastCommit = max(c.lastCommit, counted.lastCommit)
		c.newest[counted.createdColumn] = max(c.newest[counted.createdColumn], counted.newestCreated)
	}
	return c
}

func (c *Census) ensureTable(l *layout) *tableCensus {
	if t := c.tables[l.name]; t != nil {
		return t
	}
	t := &tableCensus{layout: l, table: c.tally.comparableTable(l), skips: c.skipped[l.name], withheld: map[uint64]bool{}}
	t.leftOutWitness = c.tally.LeftOut[l.name].Witness
	c.tables[l.name] = t
	if t.table == nil {
		return t
	}

	t.beganWithConnector = !t.partial
	// Prefer the table's second tally, which counts the same rows by an auto-increment column, if there is one.
	if bySequence := t.usableSequence(l.sequenceColumn); bySequence != nil {
		t.table = bySequence
		t.keysAreSequence = true
	}
	for _, s := range t.spans {
		t.groups = append(t.groups, group{read: s})
	}
	t.whole.read = total(t.spans)
	t.newestFrom = firstOfNewest(t.spans)
	t.erased.absent = map[uint64]row{}
	for _, e := range c.erasures[l.name] {
		t.expectErased(e)
	}
	return t
}

// comparableTable returns the tally of a table. It returns nil if the table has no id column, or if its rows were
// counted by other columns than it has now.
func (t *Tally) comparableTable(l *layout) *table {
	if l.id < 0 {
		return nil
	}
	counted := t.tableNamed(l.name)
	if counted == nil {
		return emptyTable(l.name, l.keying, t.Partial) // nothing was counted for it
	}
	sameIDs := counted.idColumn == l.idColumn && counted.integerIDs == l.integerIDs
	sameTimes := counted.createdColumn == "" || counted.createdColumn == l.createdColumn
	sameKeys := counted.integerIDs || sameTimes // the times are the keys only if the ids are not integers
	if sameIDs && sameKeys {
		return counted
	}
	return nil
}

// locate returns a table's census, and its rowOf for a row.
func (c *Census) locate(name string, id []byte, traits Traits) (t *tableCensus, r row, ok bool) {
	if t = c.tables[name]; t != nil {
		r, ok = t.rowOf(id, traits)
	}
	return t, r, ok
}

// rowOf returns the key and hash under which the tally would have counted a row, or false if it could not have.
func (t *tableCensus) rowOf(id []byte, traits Traits) (row, bool) {
	switch {
	case t.table == nil:
		return row{}, false
	case t.keysAreSequence:
		return row{key: traits.Sequence, hash: hashBytes(0, id)}, traits.Sequence > 0
	case t.createdColumn != t.layout.createdColumn: // times from different columns cannot be compared
		traits.Created = 0
	}
	return t.table.rowOf(id, traits.Created)
}

// Add adds a row of a table, and returns its traits for Find. hasCommitTime means that listed.Tx.CommitAt is the commit
// time of the row's insert.
//
// If possible, add the rows that were read first. A span has the number of its rows and the sum of the hashes of their
// ids. If 90 rows were read and the group matches both after its 90th row, those are the ones, and no search is needed.
func (c *Census) Add(listed *source.Row, standing Standing, hasCommitTime bool) Traits {
	l := c.layouts.of(listed.Table)
	t := c.ensureTable(l)
	id := l.idOf(listed)
	traits := c.Traits(listed)
	if hasCommitTime {
		traits.Committed = listed.Tx.CommitAt.UnixMicro()
	}

	if key, ok := parseInteger(id); ok && l.integerIDs {
		t.observeWitnesses(l, listed, key, t.leftOutWitness)
	} else if traits.Sequence > 0 {
		t.observeWitnesses(l, listed, traits.Sequence, Witness{}) // left-out rows have a witness only by integer id
	}

	if r, ok := t.rowOf(id, traits); ok {
		return c.addRow(t, r, listed.Tx.CommitAt, traits, standing)
	}
	return traits
}

// addRow counts a row, and notes it as a survivor if it is one. at is as for noteSurvivor.
func (c *Census) addRow(t *tableCensus, r row, at time.Time, traits Traits, standing Standing) Traits {
	traits, inside := c.count(t, r, traits, standing)
	if inside && standing == Ordinary {
		t.noteSurvivor(at, traits, c.lastCommit)
	}
	return traits
}

// Include makes the census know a table, even if it has no rows.
func (c *Census) Include(table *source.Table) { c.ensureTable(c.layouts.of(table)) }

// count adds a row to t.whole and to the group of its span, and returns its traits with Ordinal set. inside reports
// whether the row lies in a span.
func (c *Census) count(t *tableCensus, r row, traits Traits, standing Standing) (_ Traits, inside bool) {
	t.cachedGone = nil
	t.notePresent(r)
	if standing == Uncounted {
		return traits, false
	}
	if standing == Withheld {
		t.withheld[r.hash] = true
	}
	traits.Ordinal = t.whole.count + 1
	t.whole.add(r, traits.Ordinal, standing)
	i, inside := t.search(r.key)
	if !inside {
		return traits, false
	}

	g := &t.groups[i]
	g.add(r, traits.Ordinal, standing)
	if c.committedLater(t, traits) {
		g.committedLater++
	}
	if r.key >= t.newestFrom {
		g.newest++
	}
	t.noteAge(g, r, standing, c.cutoff)
	t.noteRowInSpan(r, standing)
	return traits, true
}

// noteRowInSpan records two signs of which rows have been deleted: whether the row that was read last still exists,
// and how many rows are left up to the witness.
func (t *tableCensus) noteRowInSpan(r row, standing Standing) {
	// If writers reserve ids in blocks, the row that was read last need not have the highest id, so check the time too.
	hasHighestKey := r.key == t.highestKey()
	hasNewestTime := r.created != 0 && r.created == t.newestCreated
	if hasHighestKey || hasNewestTime {
		t.newestPresent = true
	}
	upToWitness := r.key <= t.witness.ID || !t.witness.isSet()
	if standing == Ordinary && upToWitness {
		t.rowsUpToWitness++
	}
}

// observeWitnesses compares a row with the tally's witness and with leftOut, if they have its id. It also keeps the row
// in t.highest if that id is the highest so far.
func (t *tableCensus) observeWitnesses(l *layout, listed *source.Row, id int64, leftOut Witness) {
	if t.table != nil && t.witness.has(id) {
		now := l.witnessOf(listed, id)
		t.witnessPresence = t.witness.presenceIn(now)
		t.sameContent = now.Content == t.witness.Content
	}
	if leftOut.has(id) {
		t.leftOutPresence = leftOut.presenceIn(l.witnessOf(listed, id))
	}
	if t.highest.Table == nil || id > t.highestID {
		t.highest = *listed
		t.highestID = id
	}
}

// Detach copies what the census keeps of a table's rows, so that their memory can be reused.
func (c *Census) Detach(table *source.Table) {
	t := c.tables[c.layouts.of(table).name]
	if t == nil {
		return
	}
	values := slices.Clone(t.highest.Values)
	for i := range values {
		values[i].Data = slices.Clone(values[i].Data)
	}
	t.highest.Values = values
}

// Traits returns the traits of a row that is not counted, such as a row of the log.
func (c *Census) Traits(r *source.Row) Traits {
	l := c.layouts.of(r.Table)
	c.ensureTable(l)
	return Traits{Created: l.createdOf(r), Sequence: l.sequenceOf(r)}
}

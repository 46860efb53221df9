package tally

import (
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
)

// prefix begins the stored form of a tally. That is part of every save, so it is compact. The prefix is followed by
// this in base64:
//
//	Partial
//	the number of tables, and each table (see writer.table)
//	the number of entries in LeftOut, and for each its table's name, Rows and Witness
//	Streak.Recoveries and Streak.Last, unless there is no streak
//	a CRC-32 of the above and of the ledger, in 4 bytes
//
// Numbers and bools are varints, and a string follows its length.
const prefix = "tally1:"

// Encode returns the text for checkpoint.Checkpoint.Tally. A partial tally without contents is "", which [Of] reads
// as just that.
//
// ledger is that of the same checkpoint. The checksum covers it, so that a tally is never used without its ledger: a
// skipped row was read too, and by the tally alone it would look delivered.
func (t *Tally) Encode(ledger string) string {
	tables := t.storedTables()
	if t.Partial && len(tables)+len(t.LeftOut) == 0 {
		return ""
	}

	scratch := buffers.Get().(*writer)
	defer buffers.Put(scratch)
	w := (*scratch)[:0]
	w.bool(t.Partial)
	w.ints(int64(len(tables)))
	for _, table := range tables {
		w.table(table)
	}
	w.ints(int64(len(t.LeftOut)))
	for _, name := range slices.Sorted(maps.Keys(t.LeftOut)) {
		w.strings(name)
		w.ints(t.LeftOut[name].Rows)
		w.witness(t.LeftOut[name].Witness)
	}
	if t.Streak.Recoveries > 0 {
		w.ints(t.Streak.Recoveries, t.Streak.Last.Unix())
	}
	w = binary.BigEndian.AppendUint32(w, checksum(w, ledger))

	// One buffer holds the binary form and then the text. It goes back to the pool, however much it has grown.
	textStart := len(w)
	w = append(w, prefix...)
	w = base64.RawStdEncoding.AppendEncode(w, w[:textStart])
	*scratch = w
	return string(w[textStart:])
}

// renamed returns t under the name with which it is stored.
func (t *table) renamed(prefix string) *table {
	c := *t
	c.name = prefix + t.name
	return &c
}

// storedTables returns everything that is stored as a table. A prefix of the name tells the three kinds apart:
//
//   - no prefix: the tally's own tables
//   - sequencePrefix: a second count of the same rows, by an auto-increment column
//   - baselinePrefix: a count of the rows that existed before the tally began
func (t *Tally) storedTables() []*table {
	all := slices.Clip(t.tables)
	for _, own := range t.tables {
		if own.bySequence != nil {
			all = append(all, own.bySequence.renamed(sequencePrefix))
		}
	}
	for _, base := range t.Baseline.tables {
		if !t.baselineIsObsolete(base.name) {
			all = append(all, base.renamed(baselinePrefix))
		}
	}
	return all
}

// baselineIsObsolete reports whether a table's baseline need not be stored any longer.
//
// A partial tally has a second way to recognize the rows from before it began: it assumes that their keys are at most
// table.floor. The floor rises at first. Once the table's newest commit is SettlingTime after the last one with a key
// up to the floor, the floor alone classifies those rows as [Earlier].
func (t *Tally) baselineIsObsolete(name string) bool {
	own := t.tableNamed(name) // nil if no row of the table has been read, so that it has no floor yet
	return own != nil && own.settled(own.floorCommit)
}

// buffers holds Encode's buffers for reuse. While the connector works off a backlog, it encodes its tally many times a
// second.
var buffers = sync.Pool{New: func() any { return new(writer) }}

func checksum(data []byte, ledger string) uint32 {
	return crc32.Update(crc32.ChecksumIEEE(data), crc32.IEEETable, []byte(ledger))
}

// Of returns the tally of a checkpoint. If that is absent, damaged or of a later version, the result is partial and has
// no contents, so it proves nothing.
func Of(c checkpoint.Checkpoint) Tally {
	data, ok := verifiedData(c)
	if !ok {
		return Tally{Partial: true}
	}

	r := reader{rest: data}
	t := Tally{Partial: r.bool()}
	for n := r.int(); n > 0 && !r.failed; n-- {
		t.addStored(r.table())
	}
	for n := r.int(); n > 0 && !r.failed; n-- {
		if t.LeftOut == nil {
			t.LeftOut = map[string]LeftOut{}
		}
		name := r.string()
		t.LeftOut[name] = LeftOut{Rows: r.int(), Witness: r.witness()}
	}
	if len(r.rest) > 0 {
		t.Streak = Streak{Recoveries: r.int(), Last: time.Unix(r.int(), 0)}
	}
	if r.failed || len(r.rest) > 0 {
		return Tally{Partial: true}
	}
	return t
}

// verifiedData returns the binary form of a checkpoint's tally, without the checksum. It reports false if the text is
// malformed or the checksum is wrong.
func verifiedData(c checkpoint.Checkpoint) ([]byte, bool) {
	text, hasPrefix := strings.CutPrefix(c.Tally, prefix)
	if !hasPrefix {
		return nil, false
	}
	decoded, err := base64.RawStdEncoding.DecodeString(text)
	if err != nil || len(decoded) < crc32.Size {
		return nil, false
	}
	data := decoded[:len(decoded)-crc32.Size]
	storedChecksum := binary.BigEndian.Uint32(decoded[len(data):])
	return data, storedChecksum == checksum(data, c.Ledger)
}

// addStored reverses storedTables for one table.
func (t *Tally) addStored(stored *table) {
	if name, ok := strings.CutPrefix(stored.name, baselinePrefix); ok {
		stored.name = name
		t.Baseline.tables = append(t.Baseline.tables, stored)
		return
	}
	if name, ok := strings.CutPrefix(stored.name, sequencePrefix); ok {
		stored.name = name
		t.attachSequence(stored)
		return
	}
	t.tables = append(t.tables, stored)
}

// writer appends values in their stored form.
type writer []byte

func (w *writer) ints(values ...int64) {
	for _, v := range values {
		*w = binary.AppendVarint(*w, v)
	}
}

func (w *writer) bool(v bool) {
	if v {
		w.ints(1)
	} else {
		w.ints(0)
	}
}

func (w *writer) strings(values ...string) {
	for _, v := range values {
		w.ints(int64(len(v)))
		*w = append(*w, v...)
	}
}

func (w *writer) witness(v Witness) { w.ints(v.ID, int64(v.Content), v.Created) }

func (w *writer) table(t *table) {
	w.strings(t.name, t.idColumn, t.createdColumn)
	w.bool(t.integerIDs)
	w.bool(t.partial)
	w.bool(t.restarted)
	w.ints(t.firstCommit, t.floor, t.floorCommit, t.highBeforeRestart, t.lastCommit, t.newestCreated)
	w.witness(t.witness)

	// Keys and times are stored as differences, which makes their varints short. After a span that ends at 1000, the
	// span from 1003 to 1010 begins with the numbers 3 and 7.
	w.ints(int64(len(t.spans)))
	var previous int64
	for _, s := range t.spans {
		w.ints(s.low-previous, s.high-s.low, s.count, int64(s.sum), t.lastCommit-s.lastCommit)
		w.bool(s.exact)
		previous = s.high
	}
}

// reader reverses writer. Malformed data sets failed, after which the results are meaningless.
type reader struct {
	rest   []byte
	failed bool
}

func (r *reader) int() int64 {
	v, n := binary.Varint(r.rest) // n is not positive if the varint is truncated or too long
	r.rest = r.rest[max(n, 0):]
	r.failed = r.failed || n <= 0
	return v
}

func (r *reader) bool() bool { return r.int() == 1 }

func (r *reader) string() string {
	n := r.int()
	if n < 0 || n > int64(len(r.rest)) {
		r.failed = true
		return ""
	}
	text := string(r.rest[:n])
	r.rest = r.rest[n:]
	return text
}

func (r *reader) witness() Witness {
	return Witness{ID: r.int(), Content: uint64(r.int()), Created: r.int()}
}

func (r *reader) table() *table {
	t := &table{}
	t.name = r.string()
	t.idColumn = r.string()
	t.createdColumn = r.string()
	t.integerIDs = r.bool()
	t.partial = r.bool()
	t.restarted = r.bool()
	t.firstCommit = r.int()
	t.floor = r.int()
	t.floorCommit = r.int()
	t.highBeforeRestart = r.int()
	t.lastCommit = r.int()
	t.newestCreated = r.int()
	t.witness = r.witness()

	var previous int64
	for n := r.int(); n > 0 && !r.failed; n-- {
		var s span
		s.low = previous + r.int()
		s.high = s.low + r.int()
		s.count = r.int()
		s.sum = uint64(r.int())
		s.lastCommit = t.lastCommit - r.int()
		s.exact = r.bool()
		t.spans = append(t.spans, s)
		previous = s.high
	}
	return t
}

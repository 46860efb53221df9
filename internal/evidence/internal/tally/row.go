package tally

import (
	"math"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/versions"
	"github.com/outboxd/outboxd/source"
)

// Columns names the columns of a table that a tally reads. Any of them may be "".
type Columns struct {
	ID, Created string
	// FirstID is what ID was called before any rename. The ledger has that name.
	FirstID string
	// Content are columns that the application does not update, and that distinguish two rows with the same id.
	Content []string
	// Sequence may number the rows. It is used only if the table has neither an integer id nor a creation time.
	Sequence string
}

// ColumnsFunc returns a table's Columns, or the zero value if it has none.
type ColumnsFunc func(*source.Table) Columns

// row is what a tally keeps of a row.
type row struct {
	key     int64  // the integer id, or else the creation time, or else 0
	hash    uint64 // of the id
	created int64  // see parseCreated
}

// keying says where a table's keys come from.
type keying struct {
	idColumn, createdColumn string
	integerIDs              bool // the ids are integers and serve as keys; otherwise the creation times do
}

// hasKeys reports whether the table has a column that supplies keys: an integer id or a creation time.
func (k keying) hasKeys() bool { return k.integerIDs || k.createdColumn != "" }

// rowOf returns the row with the given id and creation time. ok is false if the id is empty, or if it should be an
// integer and is not.
func (k keying) rowOf(id []byte, created int64) (r row, ok bool) {
	if !k.integerIDs {
		return row{key: created, hash: hashBytes(0, id), created: created}, len(id) > 0
	}
	key, ok := parseInteger(id)
	return integerRow(key, created), ok
}

func integerRow(id, created int64) row { return row{key: id, hash: mix(uint64(id)), created: created} }

// layout locates the Columns in one version of a table.
type layout struct {
	table *source.Table
	name  string // schema.table
	index int    // the table's index in the Tally when Tally.writable last looked it up, which saves a search

	keying // which column supplies the keys

	id, created     int   // indexes of columns; -1 if there is none
	content         []int // indexes of Columns.Content
	createdIsNumber bool  // the creation time column holds a Unix time

	sequence       int // -1 unless the rows are also counted by a sequence column
	sequenceColumn string
}

func newLayout(t *source.Table, columns Columns) layout {
	l := layout{table: t, name: t.String(), id: t.Column(columns.ID), created: t.Column(columns.Created)}
	if l.id >= 0 {
		l.idColumn = columns.ID
		l.integerIDs = t.Columns[l.id].Kind == source.Number
	}
	if l.created >= 0 {
		l.createdColumn = columns.Created
		l.createdIsNumber = t.Columns[l.created].Kind == source.Number
	}

	l.sequence = -1
	sequence := t.Column(columns.Sequence)
	if sequence >= 0 && t.Columns[sequence].Kind == source.Number && !l.hasKeys() {
		l.sequence = sequence
		l.sequenceColumn = columns.Sequence
	}

	for _, name := range columns.Content {
		if i := t.Column(name); i >= 0 {
			l.content = append(l.content, i)
		}
	}
	return l
}

// layouts caches the layout of each table.
type layouts struct {
	columns ColumnsFunc
	cache   versions.Cache[layout]
}

// of returns the layout of a version of a table.
func (s *layouts) of(t *source.Table) *layout {
	return s.cache.Of(t, func(t *source.Table) layout { return newLayout(t, s.columns(t)) })
}

func (l *layout) idOf(r *source.Row) []byte {
	if l.id < 0 {
		return nil
	}
	return r.Values[l.id].Data
}

func (l *layout) createdOf(r *source.Row) int64 {
	if l.created < 0 {
		return 0
	}
	return parseCreated(r.Values[l.created].Data, l.createdIsNumber)
}

// parseInteger parses a decimal number of up to 63 bits.
func parseInteger(text []byte) (n int64, ok bool) {
	negative := len(text) > 1 && text[0] == '-'
	if negative {
		text = text[1:]
	}
	for _, c := range text {
		digit := int64(c - '0') // a byte below '0' wraps around, and so exceeds 9 too
		if digit > 9 || n > (math.MaxInt64-digit)/10 {
			return 0, false
		}
		n = n*10 + digit
	}
	if negative {
		n = -n
	}
	return n, len(text) > 0
}

// hashBytes is FNV-1a with a seed, followed by mix. Its results are stored, so it must not change.
func hashBytes(seed uint64, data []byte) uint64 {
	h := seed ^ 0xcbf29ce484222325
	for _, c := range data {
		h = (h ^ uint64(c)) * 0x100000001b3
	}
	return mix(h)
}

// mix is the finalizer of SplitMix64. Without it, the ids 1 and 4 would have the same sum as 2 and 3. Its results are
// stored, so it must not change.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

const (
	microsPerSecond = 1e6
	microsPerDay    = 24 * 60 * 60 * microsPerSecond
)

// parseCreated converts the text of a creation time to a number that is only compared with others of its column, so no
// time zone is involved. It returns 0 for anything but a timestamp or a number.
//
// A numeric column (isNumber) gives its integer part. A timestamp gives microseconds in a calendar whose months all
// have 31 days, which keeps the order and is quick to compute: 2026-03-05 is day (2026*12+3)*31+5. Checkpoints store
// these numbers, so the formula must not change.
func parseCreated(text []byte, isNumber bool) int64 {
	if isNumber {
		n, _ := parseInteger(text[:leadingDigits(text)])
		return n
	}
	if len(text) < len(time.DateTime) || text[4] != '-' {
		return 0
	}

	// The text is 2006-01-02 15:04:05.999999, and pair returns the two digits at an
	// offset:     0 2  5  8  11 14 17
	pair := func(i int) int64 { return int64(text[i]-'0')*10 + int64(text[i+1]-'0') }
	year := pair(0)*100 + pair(2)
	days := (year*12+pair(5))*31 + pair(8)
	hours := days*24 + pair(11)
	minutes := hours*60 + pair(14)
	micros := (minutes*60 + pair(17)) * microsPerSecond

	if rest := text[len(time.DateTime):]; len(rest) > 0 && rest[0] == '.' {
		scale := int64(microsPerSecond / 10) // the value of the first decimal
		for _, c := range rest[1 : 1+leadingDigits(rest[1:])] {
			micros += int64(c-'0') * scale
			scale /= 10
		}
	}
	return micros
}

func leadingDigits(text []byte) (n int) {
	for n < len(text) && text[n]-'0' <= 9 { // a byte below '0' wraps around
		n++
	}
	return n
}

// createdOfTime is parseCreated for a timestamp that has been read as UTC.
func createdOfTime(t time.Time) int64 {
	t = t.UTC()
	year, month, day := t.Date()
	days := (int64(year)*12+int64(month))*31 + int64(day)
	return days*microsPerDay + t.Sub(t.Truncate(24*time.Hour)).Microseconds()
}

// unitOf returns the unit of a Unix time, which its magnitude determines, as for a record's timestamp. 1e11 is the
// year 5138 in seconds, but 1973 in milliseconds.
func unitOf(unix int64) time.Duration {
	switch {
	case unix < 1e11:
		return time.Second
	case unix < 1e14:
		return time.Millisecond
	case unix < 1e17:
		return time.Microsecond
	}
	return time.Nanosecond
}

// CreationText reverses parseCreated, apart from a zone.
func CreationText(created int64) string {
	if !isTimestamp(created) {
		return strconv.FormatInt(created, 10)
	}
	return new(layout).timeOf(created).Format("2006-01-02 15:04:05.999999")
}

// timeOf reverses parseCreated. It reads a timestamp as UTC, and returns the zero time for 0.
func (l *layout) timeOf(created int64) time.Time {
	switch {
	case created == 0:
		return time.Time{}
	case l.createdIsNumber:
		return time.Unix(0, created*int64(unitOf(created))).UTC()
	}
	days := created/microsPerDay - 1 // the days of a month count from 1, and so do the months of a year
	months := days/31 - 1
	midnight := time.Date(int(months/12), time.Month(months%12+1), int(days%31+1), 0, 0, 0, 0, time.UTC)
	return midnight.Add(time.Duration(created%microsPerDay) * time.Microsecond)
}

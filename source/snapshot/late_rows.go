package snapshot

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strconv"
	"time"

	"go.uber.org/zap"
)

// LateRows is the set of rows that a resumed snapshot must skip, because the log will deliver them. For example:
//
//  1. The snapshot is taken while the insert of row 7 is uncommitted. It is to end with row 9.
//  2. Row 7 is committed, and so is in the log after the snapshot's position.
//  3. outboxd restarts at row 5. The new view sees row 7, which would now be published twice.
//
// Row 7 is late: it was committed after the snapshot's position, but sorts before the snapshot's end. To collect such
// rows, the source reads the log once, from that position to a point after the new view began.
//
// The zero value is an empty set.
type LateRows struct {
	rows     map[fingerprint]struct{}
	overflow bool // rows beyond maxLateRows were not recorded, and will be published twice
	verified bool // the view has all the remaining rows, so a later stream on it need not count them again
}

// maxLateRows bounds memory use. Only a custom sort order or random keys can reach it.
const maxLateRows = 1 << 20

// Add records a row by the text of its key columns, where nil means NULL.
func (l *LateRows) Add(schema, table string, key [][]byte) {
	if len(l.rows) >= maxLateRows {
		l.overflow = true
		return
	}
	if l.rows == nil {
		l.rows = map[fingerprint]struct{}{}
	}
	l.rows[fingerprintOf(schema, table, key)] = struct{}{}
}

// IsEmpty reports whether no row was recorded.
func (l *LateRows) IsEmpty() bool { return len(l.rows) == 0 }

// Contains reports whether a row was recorded.
func (l *LateRows) Contains(schema, table string, key [][]byte) bool {
	_, ok := l.rows[fingerprintOf(schema, table, key)]
	return ok
}

// LogResume warns that the snapshot at c continues in a new transaction, and says what may be duplicated.
func (l *LateRows) LogResume(logger *zap.Logger, c *Cursor) {
	duplicates := "rows that were delivered but not checkpointed"
	if l.overflow {
		duplicates += fmt.Sprintf(", and all but %d of the rows committed since the snapshot was taken", len(l.rows))
	}
	logger.Warn("the snapshot's original transaction has ended; resuming in a new one",
		zap.Int64("rows_done", c.Done),
		zap.Int("rows_left_to_the_log", len(l.rows)),
		zap.Bool("all_of_them_known", !l.overflow),
		zap.String("may_come_twice", duplicates))
}

// fingerprint identifies a row by the first half of a SHA-256 hash.
type fingerprint [16]byte

// fingerprintOf hashes each value after its length, so that the keys ("ab", "c") and ("a", "bc") differ.
func fingerprintOf(schema, table string, key [][]byte) fingerprint {
	const nullLength = 1 << 63 // no value is that long
	h := sha256.New()
	write := func(length uint64, value []byte) {
		_, _ = h.Write(binary.BigEndian.AppendUint64(nil, length))
		_, _ = h.Write(value)
	}
	write(uint64(len(schema)), []byte(schema))
	write(uint64(len(table)), []byte(table))
	for _, column := range key {
		if column == nil {
			write(nullLength, nil)
		} else {
			write(uint64(len(column)), column)
		}
	}
	return fingerprint(h.Sum(nil))
}

// PastEnd reports whether a row sorts after the last one that a snapshot reads. It compares the row's value in the
// first sort column with end, the first element of Table.Through. The snapshot cannot publish such a row, so it need
// not be remembered in LateRows.
//
// The functions below return a nil PastEnd if they cannot parse end.
type PastEnd func(value []byte) bool

// PastInt compares signed integers.
func PastInt(end string) PastEnd {
	parse := func(s string) (int64, error) { return strconv.ParseInt(s, 10, 64) }
	return past(end, parse, func(a, b int64) bool { return a > b })
}

// PastUint compares unsigned integers.
func PastUint(end string) PastEnd {
	parse := func(s string) (uint64, error) { return strconv.ParseUint(s, 10, 64) }
	return past(end, parse, func(a, b uint64) bool { return a > b })
}

// PastTime compares times in the given layout.
func PastTime(layout, end string) PastEnd {
	return past(end, func(s string) (time.Time, error) { return time.Parse(layout, s) }, time.Time.After)
}

func past[T any](end string, parse func(string) (T, error), greater func(a, b T) bool) PastEnd {
	last, err := parse(end)
	if err != nil {
		return nil
	}
	return func(value []byte) bool {
		v, err := parse(string(value))
		return err == nil && greater(v, last)
	}
}

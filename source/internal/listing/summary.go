package listing

import (
	"fmt"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/source"
)

const (
	// probeRows is how many ids are examined to choose a query.
	probeRows = 10_000
	// maxSpacing is the average distance between ids beyond which a bitmap saves nothing, as with Snowflake ids.
	maxSpacing = 32
	// maxWords limits a bitmap to 48 MB. That is enough for about 130 million rows.
	maxWords = 2_000_000
)

// Summarizer computes the summary of a table's rows.
type Summarizer struct {
	From    string // the table, as a FROM item
	ID      string // its id column, which must have an integer type and no NULL
	Unique  bool   // a key on ID alone ensures that no two rows have the same id
	Created string // the expression for the creation time, or ""

	Bit    string                   // the word that has only the bit of ID; see source.IDBitmap.AddWord
	Micros func(time string) string // converts a time to Unix microseconds

	// Select runs a query that is given without its SELECT. A failure must leave the transaction usable.
	Select func(query string, visit func(row [][]byte)) error
}

// Summarize reports false if the rows must be listed instead: some id is negative or repeats, the ids are far apart,
// some row lacks a creation time, or a query has failed. That listing reports the errors that persist.
//
// If the first ids are consecutive, the database counts the rows, in the hope that all are. Otherwise it groups them into
// the words of a bitmap, which takes longer.
func (s Summarizer) Summarize() (source.RowSummary, bool) {
	var count, first, last int64
	probe := fmt.Sprintf("COUNT(*), COALESCE(MIN(id), 0), COALESCE(MAX(id), 0) FROM (SELECT %[1]s AS id FROM %[2]s ORDER BY %[1]s LIMIT %[3]d) probe",
		s.ID, s.From, probeRows)
	ok := s.each(probe, func(row *numbers) { count, first, last = row.next(), row.next(), row.next() })
	switch {
	case !ok, first < 0, count == probeRows && last-first > maxSpacing*probeRows:
		return source.RowSummary{}, false
	case count == 0:
		return source.RowSummary{}, true
	case s.Unique && last-first == count-1:
		if rows, consecutive := s.byCount(); consecutive {
			return rows, true
		}
	}
	return s.byBitmap()
}

// byCount summarizes rows whose ids are consecutive. It reports false for others.
func (s Summarizer) byCount() (rows source.RowSummary, _ bool) {
	var first, last, count int64
	ok := s.each(fmt.Sprintf("MIN(%[1]s), MAX(%[1]s), %[2]s FROM %[3]s", s.ID, s.totalsSQL(), s.From), func(row *numbers) {
		first, last = row.next(), row.next()
		count = s.addTotals(&rows, row)
	})
	if !ok || first < 0 || last-first != count-1 {
		return source.RowSummary{}, false
	}
	rows.IDs.AddRange(first, last)
	return rows, true
}

func (s Summarizer) byBitmap() (rows source.RowSummary, _ bool) {
	columns := fmt.Sprintf("%s >> %d, BIT_OR(%s), %s", s.ID, source.IDWordShift, s.Bit, s.totalsSQL())
	var words, count int64
	ok := s.each(fmt.Sprintf("%s FROM %s GROUP BY 1 ORDER BY 1 LIMIT %d", columns, s.From, maxWords), func(row *numbers) {
		words++
		number := row.next()
		rows.IDs.AddWord(number, uint64(row.next()))
		count += s.addTotals(&rows, row)
	})
	return rows, ok && words < maxWords && count == rows.IDs.Len() // with more rows than ids, an id repeats
}

// totalsSQL returns the columns that addTotals reads.
func (s Summarizer) totalsSQL() string {
	if s.Created == "" {
		return "COUNT(*)"
	}
	return fmt.Sprintf("COUNT(*), COUNT(%s), %s, %s", s.Created, s.Micros("MIN("+s.Created+")"), s.Micros("MAX("+s.Created+")"))
}

// addTotals extends the creation times of rows to those of a group, and returns the number of rows in the group.
func (s Summarizer) addTotals(rows *source.RowSummary, group *numbers) (count int64) {
	count = group.next()
	if s.Created == "" {
		return count
	}
	if dated := group.next(); dated != count {
		group.invalid = true
	}
	group.nextTime() // the oldest must be valid too
	if newest := group.nextTime(); newest.After(rows.Newest) {
		rows.Newest = newest
	}
	return count
}

// each visits the rows of a query, and reports whether it has succeeded and no row was invalid.
func (s Summarizer) each(query string, visit func(*numbers)) bool {
	var row numbers
	err := s.Select(query, func(values [][]byte) {
		row.values = values
		visit(&row)
	})
	return err == nil && !row.invalid
}

// numbers reads the columns of a result row, one after another.
type numbers struct {
	values  [][]byte
	invalid bool // set for good by a NULL, or a number that is out of range
}

func (n *numbers) next() int64 {
	value, err := strconv.ParseInt(string(n.values[0]), 10, 64)
	n.values = n.values[1:]
	n.invalid = n.invalid || err != nil
	return value
}

// nextTime reads Unix microseconds. A time is invalid if a listing would give its row none.
func (n *numbers) nextTime() time.Time {
	t := time.UnixMicro(n.next()).UTC()
	if year := t.Year(); year <= 1 || year > 9999 {
		n.invalid = true
	}
	return t
}

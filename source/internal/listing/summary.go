package listing

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/contract/summary"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/clause"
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

	// ListsIDs is for a server that sends each row's id and time sooner than it aggregates them. It needs neither
	// Unique, Bit nor TimeLiteral.
	ListsIDs    bool
	Bit         string                   // the word that has only the bit of ID; see summary.IDs.AddWord
	Micros      func(time string) string // converts a time to Unix microseconds
	TimeLiteral func(time.Time) string
	// Select runs a query that is given without its SELECT. A failure must leave the transaction usable.
	Select func(query string, visit func(row [][]byte)) error
}

// Summarize is a summary.Func. It drops errors, because the listing that follows reports those that persist.
//
// Unless ListsIDs is set, the database aggregates the rows. If the first ids are consecutive, it counts them, in the
// hope that all are. Otherwise it groups them into the words of a bitmap, which takes longer.
func (s Summarizer) Summarize(q summary.Query) (summary.Rows, bool) {
	var bounds []string
	if q.First != summary.NoFirst {
		bounds = append(bounds, fmt.Sprintf("%s >= %d", s.ID, q.First))
	}
	if q.Last != summary.NoLast {
		bounds = append(bounds, fmt.Sprintf("%s <= %d", s.ID, q.Last))
	}
	from := s.From + clause.Where(strings.Join(bounds, " AND "))
	if s.Created == "" {
		q.OldUntil = time.Time{}
	}

	var count, first, last int64
	probe := fmt.Sprintf("COUNT(*), COALESCE(MIN(id), 0), COALESCE(MAX(id), 0) FROM (SELECT %[1]s AS id FROM %[2]s ORDER BY %[1]s LIMIT %[3]d) probe",
		s.ID, from, probeRows)
	ok := s.each(probe, func(row *numbers) { count, first, last = row.next(), row.next(), row.next() })
	switch {
	case !ok, first < 0, count == probeRows && last-first > maxSpacing*probeRows:
		return summary.Rows{}, false
	case count == 0:
		return summary.Rows{}, true
	case s.ListsIDs:
		return s.byList(from, q.OldUntil)
	case s.Unique && last-first == count-1:
		if rows, consecutive := s.byCount(from, q.OldUntil); consecutive {
			return rows, true
		}
	}
	return s.byBitmap(from, q.OldUntil)
}

// byCount summarizes rows whose ids are consecutive, and of which the old ones come first. It reports false for others.
func (s Summarizer) byCount(from string, oldUntil time.Time) (rows summary.Rows, _ bool) {
	columns := fmt.Sprintf("MIN(%[1]s), MAX(%[1]s), %[2]s", s.ID, s.totalsSQL())
	if !oldUntil.IsZero() {
		columns += fmt.Sprintf(", COUNT(%[1]s), COALESCE(MAX(%[1]s), 0)", s.ifOld(s.ID, oldUntil))
	}
	var first, last, count, old, lastOld int64
	ok := s.each(columns+" FROM "+from, func(row *numbers) {
		first, last = row.next(), row.next()
		count = s.addTotals(&rows, row)
		if !oldUntil.IsZero() {
			old, lastOld = row.next(), row.next()
		}
	})
	oldComeFirst := old == 0 || lastOld-first == old-1
	if !ok || first < 0 || last-first != count-1 || !oldComeFirst {
		return summary.Rows{}, false
	}
	rows.IDs.AddRange(first, last)
	rows.Old.AddRange(first, first+old-1)
	return rows, true
}

func (s Summarizer) byBitmap(from string, oldUntil time.Time) (rows summary.Rows, _ bool) {
	columns := fmt.Sprintf("%s >> %d, BIT_OR(%s), %s", s.ID, summary.WordShift, s.Bit, s.totalsSQL())
	if !oldUntil.IsZero() {
		columns += fmt.Sprintf(", COALESCE(BIT_OR(%s), 0)", s.ifOld(s.Bit, oldUntil))
	}
	var words, count int64
	ok := s.each(fmt.Sprintf("%s FROM %s GROUP BY 1 ORDER BY 1 LIMIT %d", columns, from, maxWords), func(row *numbers) {
		words++
		number := row.next()
		rows.IDs.AddWord(number, uint64(row.next()))
		count += s.addTotals(&rows, row)
		if !oldUntil.IsZero() {
			rows.Old.AddWord(number, uint64(row.next()))
		}
	})
	return rows, ok && words < maxWords && count == rows.IDs.Len() // with more rows than ids, an id repeats
}

func (s Summarizer) byList(from string, oldUntil time.Time) (rows summary.Rows, _ bool) {
	columns := s.ID
	if s.Created != "" {
		columns += ", " + s.Micros(s.Created)
	}
	var words, number int64
	var word, oldWord uint64 // the ids with that word number so far
	addWords := func() {
		rows.IDs.AddWord(number, word)
		rows.Old.AddWord(number, oldWord)
		word, oldWord = 0, 0
	}
	ok := s.each(fmt.Sprintf("%s FROM %s ORDER BY %s", columns, from, s.ID), func(row *numbers) {
		id := row.next()
		if row.invalid {
			return
		}
		if id>>summary.WordShift != number {
			addWords()
			number = id >> summary.WordShift
			words++
		}
		bit := uint64(1) << (id & 63)
		if word&bit != 0 || words >= maxWords { // with that bit, the id repeats
			row.invalid = true
		}
		word |= bit
		if s.Created == "" {
			return
		}
		created := row.nextTime()
		extendTimes(&rows, created, created)
		if !created.After(oldUntil) {
			oldWord |= bit
		}
	})
	addWords()
	return rows, ok
}

// ifOld returns an expression that is value for the rows that were created no later than until, and otherwise NULL.
func (s Summarizer) ifOld(value string, until time.Time) string {
	return fmt.Sprintf("CASE WHEN %s <= %s THEN %s END", s.Created, s.TimeLiteral(until), value)
}

// totalsSQL returns the columns that addTotals reads.
func (s Summarizer) totalsSQL() string {
	if s.Created == "" {
		return "COUNT(*)"
	}
	return fmt.Sprintf("COUNT(*), COUNT(%s), %s, %s", s.Created, s.Micros("MIN("+s.Created+")"), s.Micros("MAX("+s.Created+")"))
}

// addTotals extends the creation times of rows to those of a group, and returns the number of rows in the group.
func (s Summarizer) addTotals(rows *summary.Rows, group *numbers) (count int64) {
	count = group.next()
	if s.Created == "" {
		return count
	}
	dated := group.next()
	if dated != count {
		group.invalid = true
	}
	oldest := group.nextTime()
	newest := group.nextTime()
	extendTimes(rows, oldest, newest)
	return count
}

func extendTimes(rows *summary.Rows, oldest, newest time.Time) {
	if rows.Oldest.IsZero() || oldest.Before(rows.Oldest) {
		rows.Oldest = oldest
	}
	if newest.After(rows.Newest) {
		rows.Newest = newest
	}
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

// Skim lets skim deal with the first rows of the table, and returns the condition for the others, or "" for all rows.
func (s Summarizer) Skim(t *source.Table, skim summary.Skimmer) string {
	rest := skim(t, s.Summarize)
	if rest.From == 0 {
		return ""
	}
	terms := []string{fmt.Sprintf("%s >= %d", s.ID, rest.From)}
	for _, id := range rest.Also {
		terms = append(terms, fmt.Sprintf("%s = %d", s.ID, id))
	}
	return strings.Join(terms, " OR ")
}

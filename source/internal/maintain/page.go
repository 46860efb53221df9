package maintain

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/source/database"
)

// A page examines at most maxChunks times its limit, which counts as at least minChunk rows.
const (
	maxChunks = 20
	minChunk  = 500
)

// Entry is a row that the server has sent, or the end of a range that it has examined.
type Entry struct {
	Cursor string // continues the scan after this entry
	Row    database.Candidate
	NoRow  bool // it only advances the scan
}

// RowsOf returns the rows of entries, each of which must have one.
func RowsOf(entries []Entry) []database.Candidate {
	rows := make([]database.Candidate, len(entries))
	for i := range entries {
		rows[i] = entries[i].Row
	}
	return rows
}

// Scan lists the rows that purging or marking may change, a page at a time. It implements
// database.MaintainedTable.Candidates for any database, given a function that reads the table in chunks.
//
// The server sends only the selected rows: those that are unmarked, if Query has a marker, and no later than Cutoff.
// While it finds many, the scan walks through the table. Where they are rare, the scan tries an index on that
// condition. Both ways have the same order, and so the same cursors.
type Scan struct {
	Query database.CandidateQuery
	// Now is the server's time, as the creation column would store it. It is needed only if Query has an age.
	Now time.Time
	// ByAge is set if Read returns the rows roughly from oldest to newest.
	ByAge bool
	// Read returns up to limit selected rows from among about examine rows after a cursor, and whether they are the last.
	Read func(after string, limit, examine int) (entries []Entry, last bool, err error)
	// Search returns the first limit selected rows after a cursor, by an index on the condition. It has to sort all
	// selected rows for that. ok is false if the table has more than most of them, or if there is no such index.
	Search func(after string, limit, most int) (entries []Entry, ok bool, err error)
}

// Cutoff returns the latest creation time that the server needs to send, or the zero time if it must send all. A scan
// that stops at the first young row has to see that row.
func (s Scan) Cutoff() time.Time {
	if s.Query.OlderThan == 0 || s.stopsAtYoung() {
		return time.Time{}
	}
	return s.Now.Add(-s.Query.OlderThan)
}

func (s Scan) stopsAtYoung() bool { return s.Query.StopAtYoung && s.ByAge }

// ageLimits classifies rows by their creation time. With an age of one hour, at 12:00 on Monday:
//
//	created by 11:00 on Monday   old enough
//	before 12:00 on Tuesday      young: it will be old enough later
//	later, or unknown            neither; a scan passes over it
//
// If a row dated far in the future counted as young, it would stop every scan. A day allows for any time zone.
type ageLimits struct {
	cutoff      time.Time // the latest creation time that is old enough
	implausible time.Time // a day from now
}

func (l ageLimits) isOldEnough(created time.Time) bool {
	return !created.IsZero() && !created.After(l.cutoff)
}

func (l ageLimits) isYoung(created time.Time) bool {
	return !created.IsZero() && created.After(l.cutoff) && created.Before(l.implausible)
}

// Page returns the page that s.Query selects. The page ends when it is full, at the end of the table, when it has
// examined enough rows, or at the first young row if the query asks for that and the rows are in order of age.
func (s Scan) Page() (database.CandidatePage, error) {
	q := s.Query
	if q.Limit <= 0 || q.OlderThan < 0 {
		return database.CandidatePage{}, errors.New("list rows: the limit must be positive, and the age must not be negative")
	}
	ages := ageLimits{cutoff: s.Now.Add(-q.OlderThan), implausible: s.Now.Add(24 * time.Hour)}

	page := database.CandidatePage{Next: q.After}
	chunks := newChunker(s)
	for chunks.left > 0 {
		entries, last, err := chunks.read(page.Next)
		if err != nil {
			return database.CandidatePage{}, err
		}
		page.Rows = slices.Grow(page.Rows, min(len(entries), q.Limit-len(page.Rows)))
		for _, e := range entries {
			switch {
			case len(page.Rows) == q.Limit: // the page is full, and the next one begins with e
				return page, nil
			case e.NoRow:
			case q.OlderThan == 0 || ages.isOldEnough(e.Row.Created):
				page.Rows = append(page.Rows, e.Row)
			case s.stopsAtYoung() && ages.isYoung(e.Row.Created):
				// page.Next stays before this row, so that a later scan sees it again.
				page.Done = true
				page.Resumable = true
				return page, nil
			}
			page.Next = e.Cursor
		}
		page.Done = last
		page.Resumable = last && s.ByAge // in order of age, new rows appear after page.Next
		if last || len(page.Rows) == q.Limit {
			break
		}
	}
	return page, nil
}

// chunker reads the chunks of one page. If the server selects among the rows, each chunk examines twice as many as the
// one before, so that neither a full page nor an empty one takes many statements.
type chunker struct {
	Scan
	selects  bool
	limit    int  // the rows to receive in a chunk
	examine  int  // the rows to examine in the next chunk
	left     int  // the rows that the page may still examine
	sparse   bool // the last chunk had few of the rows that it examined
	searched bool // the page has tried Search
}

func newChunker(s Scan) *chunker {
	limit := max(s.Query.Limit, minChunk)
	selects := s.Query.Unmarked != nil || !s.Cutoff().IsZero()
	return &chunker{Scan: s, selects: selects, limit: limit, examine: limit, left: maxChunks * limit}
}

func (c *chunker) read(after string) (entries []Entry, last bool, err error) {
	if c.sparse && !c.searched {
		c.searched = true
		entries, ok, err := c.Search(after, c.limit, maxChunks*c.limit)
		if ok || err != nil {
			c.left = 0
			return entries, len(entries) < c.limit, err
		}
	}
	entries, last, err = c.Read(after, c.limit, c.examine)
	c.left -= c.examine
	if c.selects {
		c.sparse = len(entries) < c.examine/10
		c.examine = min(2*c.examine, c.left)
	}
	return entries, last, err
}

// UnixAtMost returns a condition that an index on a column of Unix times can serve. It holds for every time up to
// cutoff, in each of the units of clause.UnixMicros, and for hardly any later one.
func UnixAtMost(column string, cutoff time.Time) string {
	return fmt.Sprintf("(%[1]s <= %[2]d OR %[1]s BETWEEN 100000000000 AND %[3]d OR %[1]s BETWEEN 100000000000000 AND %[4]d"+
		" OR %[1]s BETWEEN 100000000000000000 AND %[5]d)",
		column, cutoff.Unix()+1, cutoff.UnixMilli()+1, cutoff.UnixMicro()+1, cutoff.UnixNano()+1000)
}

// ParseMicros parses microseconds since the Unix epoch. NULL yields the zero time.
func ParseMicros(text []byte) (time.Time, error) {
	if text == nil {
		return time.Time{}, nil
	}
	us, err := strconv.ParseInt(string(text), 10, 64)
	if err != nil {
		return time.Time{}, fmt.Errorf("parse a time: %w", err)
	}
	return time.UnixMicro(us).UTC(), nil
}

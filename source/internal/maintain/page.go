package maintain

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/source"
)

// A page reads at most maxChunks chunks of at least minChunk rows.
const (
	maxChunks = 20
	minChunk  = 500
)

// Entry is a row that a scan has examined. An Entry with only a Cursor advances the scan past a range without rows.
type Entry struct {
	Cursor  string // continues the scan after this row
	Row     source.Candidate
	Matches bool // the row meets the query's conditions, apart from its age
}

// Scan lists the rows that purging or marking may change, a page at a time. It implements
// source.MaintainedTable.Candidates for any database, given a function that reads the table in chunks.
type Scan struct {
	Query source.CandidateQuery
	// Now is the server's time, as the creation column would store it. It is needed only if Query has an age.
	Now time.Time
	// ByAge is set if Read returns the rows roughly from oldest to newest.
	ByAge bool
	// Read returns up to limit entries after a cursor, and whether those are the last.
	Read func(after string, limit int) (entries []Entry, last bool, err error)
}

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

// Page returns the page that s.Query selects. The page ends when it is full, at the end of the table, after maxChunks
// chunks, or at the first young row if the query asks for that and the rows are in order of age.
func (s Scan) Page() (source.CandidatePage, error) {
	q := s.Query
	if q.Limit <= 0 || q.OlderThan < 0 {
		return source.CandidatePage{}, errors.New("list rows: the limit must be positive, and the age must not be negative")
	}
	ages := ageLimits{cutoff: s.Now.Add(-q.OlderThan), implausible: s.Now.Add(24 * time.Hour)}

	page := source.CandidatePage{Next: q.After}
	for range maxChunks {
		entries, last, err := s.Read(page.Next, max(q.Limit, minChunk))
		if err != nil {
			return source.CandidatePage{}, err
		}
		for _, e := range entries {
			switch {
			case len(page.Rows) == q.Limit: // the page is full, and the next one begins with e
				return page, nil
			case q.OlderThan == 0 || ages.isOldEnough(e.Row.Created):
				if e.Matches {
					page.Rows = append(page.Rows, e.Row)
				}
			case q.StopAtYoung && s.ByAge && ages.isYoung(e.Row.Created):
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

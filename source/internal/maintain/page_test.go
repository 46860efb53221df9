package maintain

import (
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/source"
)

// endless returns a scan of infinitely many rows with the given ages, and counts the rows that it reads.
func endless(q source.CandidateQuery, age func(row int) time.Duration, read *int) Scan {
	now := time.Unix(1e9, 0)
	return Scan{Query: q, Now: now, ByAge: true, Read: func(after string, limit int) (entries []Entry, _ bool, _ error) {
		last, _ := strconv.Atoi(after)
		for i := last + 1; i <= last+limit; i++ {
			entries = append(entries, Entry{Cursor: strconv.Itoa(i), Matches: true, Row: source.Candidate{Created: now.Add(-age(i))}})
		}
		*read += limit
		return entries, false, nil
	}}
}

func TestPageExaminesBoundedNumberOfRows(t *testing.T) {
	read := 0
	page, err := endless(source.CandidateQuery{OlderThan: time.Hour, Limit: 10}, func(int) time.Duration { return 0 }, &read).Page()
	if err != nil || page.Done || len(page.Rows) != 0 || read != maxChunks*minChunk || page.Next != strconv.Itoa(read) {
		t.Errorf("read %d rows; got %+v, %v", read, page, err)
	}
}

func TestRowFromTheFutureDoesNotStopScan(t *testing.T) {
	ages, read := map[int]time.Duration{1: time.Hour, 2: -1000 * time.Hour, 3: 2 * time.Hour}, 0
	page, err := endless(source.CandidateQuery{OlderThan: time.Hour, StopAtYoung: true, Limit: 10}, func(row int) time.Duration { return ages[row] }, &read).Page()
	if err != nil || !page.Done || !page.Resumable || len(page.Rows) != 2 || page.Next != "3" {
		t.Errorf("got %+v, %v", page, err)
	}
}

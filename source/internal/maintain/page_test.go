package maintain

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/database"
)

// endless returns a scan of infinitely many rows with the given ages, and counts the rows that it reads.
func endless(q database.CandidateQuery, age func(row int) time.Duration, read *int) Scan {
	now := time.Unix(1e9, 0)
	noIndex := func(string, int, int) ([]Entry, bool, error) { return nil, false, nil }
	return Scan{Query: q, Now: now, ByAge: true, Search: noIndex, Read: func(after string, _, examine int) (entries []Entry, _ bool, _ error) {
		last, _ := strconv.Atoi(after)
		for i := last + 1; i <= last+examine; i++ {
			entries = append(entries, Entry{Cursor: strconv.Itoa(i), Row: database.Candidate{Created: now.Add(-age(i))}})
		}
		*read += examine
		return entries, false, nil
	}}
}

func TestPageExaminesBoundedNumberOfRows(t *testing.T) {
	read := 0
	page, err := endless(database.CandidateQuery{OlderThan: time.Hour, Limit: 10}, func(int) time.Duration { return 0 }, &read).Page()
	if err != nil || page.Done || len(page.Rows) != 0 || read != maxChunks*minChunk || page.Next != strconv.Itoa(read) {
		t.Errorf("read %d rows; got %+v, %v", read, page, err)
	}
}

func TestScanTriesAnIndexOnceWhereTheRowsBecomeRare(t *testing.T) {
	for _, indexed := range []bool{true, false} {
		var examined, searches int
		scan := Scan{Query: database.CandidateQuery{OlderThan: time.Hour, Limit: minChunk}, Now: time.Unix(1e9, 0)}
		scan.Read = func(after string, _, examine int) (entries []Entry, _ bool, _ error) {
			if after == "" {
				entries = slices.Repeat([]Entry{{Row: database.Candidate{Created: time.Unix(1, 0)}}}, examine/2)
			}
			examined += examine
			return append(entries, Entry{Cursor: strconv.Itoa(examined), NoRow: true}), false, nil
		}
		scan.Search = func(string, int, int) ([]Entry, bool, error) {
			searches++
			return nil, indexed, nil
		}
		page, err := scan.Page()
		expect.NoError(t, "list", err)
		expect.Equal(t, "rows", len(page.Rows), minChunk/2)
		expect.Equal(t, "searches", searches, 1)
		expect.Equal(t, "done", page.Done, indexed)
		expect.Equal(t, "examined rows", examined, map[bool]int{true: 3, false: maxChunks}[indexed]*minChunk)
	}
}

func TestRowFromTheFutureDoesNotStopScan(t *testing.T) {
	ages, read := map[int]time.Duration{1: time.Hour, 2: -1000 * time.Hour, 3: 2 * time.Hour}, 0
	page, err := endless(database.CandidateQuery{OlderThan: time.Hour, StopAtYoung: true, Limit: 10}, func(row int) time.Duration { return ages[row] }, &read).Page()
	if err != nil || !page.Done || !page.Resumable || len(page.Rows) != 2 || page.Next != "3" {
		t.Errorf("got %+v, %v", page, err)
	}
}

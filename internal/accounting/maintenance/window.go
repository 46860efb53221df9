package maintenance

import (
	"iter"
	"slices"

	"github.com/outboxd/outboxd/source/database"
)

const (
	// WindowRows is the number of rows that one proof serves. It is large because a proof waits for a checkpoint, of
	// which there is about one a second, or scans the log. The rows take about 12 MB.
	WindowRows = 100_000
	// UndividedRows limits a window that may be compared as a whole.
	UndividedRows = WindowRows / 2
	// PartRows is how many rows are compared with their records at a time. A row takes several times as much memory then.
	PartRows = 10_000
)

// ListWindow lists pages from a cursor on, and returns them as one page. Before each page but the first, goOn receives the
// number of rows so far.
func ListWindow(after string, list func(after string) (database.CandidatePage, error), goOn func(rows int) bool) (database.CandidatePage, error) {
	var pages [][]database.Candidate
	for rows := 0; ; {
		page, err := list(after)
		if err != nil {
			return database.CandidatePage{}, err
		}
		pages, rows, after = append(pages, page.Rows), rows+len(page.Rows), page.Next
		if page.Done || !goOn(rows) {
			page.Rows = slices.Concat(pages...) // the window takes Done and Next from the last page
			return page, nil
		}
	}
}

// SortByAge lets Parts divide the rows of a window whose key says nothing about their age.
func SortByAge(table database.MaintainedTable, rows []database.Candidate) {
	if len(rows) > PartRows && !table.KeyFollowsAge() {
		slices.SortStableFunc(rows, byAge)
	}
}

func byAge(a, b database.Candidate) int { return a.Created.Compare(b.Created) }

// AreUndated reports whether the first of some rows has no creation time.
func AreUndated(rows []database.Candidate) bool { return len(rows) > 0 && rows[0].Created.IsZero() }

// Parts divides the rows of a window into those that are compared together.
//
// The records of a part must be close to each other, or else every part would read the same range of the topics. So rows
// that are in no order of age, or have no creation time to find their records by, remain one part.
func Parts(table database.MaintainedTable, rows []database.Candidate) iter.Seq[[]database.Candidate] {
	if len(rows) > PartRows && !AreUndated(rows) && (table.KeyFollowsAge() || slices.IsSortedFunc(rows, byAge)) {
		return slices.Chunk(rows, PartRows)
	}
	return slices.Chunk(rows, max(1, len(rows)))
}

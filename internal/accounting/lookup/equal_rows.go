package lookup

import (
	"context"
	"math"

	"github.com/outboxd/outboxd/internal/evidence"
)

// fewRows are not worth the risk of having to read them and their records twice.
const fewRows = 1000

// findEqual is the short way through a healthy backlog. It reports whether every row has a record with the same bytes,
// right after the records of the previous rows. That takes neither a parser nor a join.
//
// Otherwise it decides nothing, and all the rows need a comparison, which explains one row's absence by the others. So it
// does not try again until a comparison has found only such records.
func (s *rowSearch) findEqual(ctx context.Context, rows []int) (found bool, _ error) {
	if len(rows) < fewRows || !s.state.allEqual {
		return false, nil
	}
	search, err := s.newRecordSearch(len(rows))
	if err != nil {
		return false, err
	}
	if _, err := s.addRows(ctx, rows, math.MaxInt, search); err != nil {
		return false, err
	}
	if err := s.begin(ctx, search); err != nil || !search.allEqual() {
		return false, err
	}
	s.noteDelay(search)
	s.noteWatermarks(search)
	for _, w := range search.events {
		s.records[w.row], s.locations[w.row] = evidence.Present, w.equal
	}
	return true, nil
}

// allEqual reports whether each event has a record of its own with the same bytes. Events that share an id and a key may
// have found the same one.
func (s *recordSearch) allEqual() bool {
	for _, w := range s.events {
		if w.equal.Topic == "" || w.same != nil {
			return false
		}
	}
	return len(s.events) > 0
}

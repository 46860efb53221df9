package database

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A KeyRange has the keys from First to Last. If Last is math.MaxInt64, it has no end.
type KeyRange struct{ First, Last int64 }

// maxRanges keeps a condition short enough for the servers to plan it by its ranges.
const maxRanges = 64

// A KeyRangeSet has at least the keys that were added. The zero value is empty.
type KeyRangeSet struct {
	ranges []KeyRange
	sorted int // so many of the first ranges are in order, and disjoint
}

// Add adds a key.
func (s *KeyRangeSet) Add(key int64) { s.AddRange(key, key) }

// AddRange adds the keys from first to last.
func (s *KeyRangeSet) AddRange(first, last int64) {
	i, _ := slices.BinarySearchFunc(s.ranges[:s.sorted], last, func(r KeyRange, key int64) int { return cmp.Compare(r.Last, key) })
	if i < s.sorted && s.ranges[i].First <= first {
		return
	}
	if s.ranges = append(s.ranges, KeyRange{first, last}); len(s.ranges) >= 16*maxRanges {
		s.Ranges()
	}
}

// Ranges returns the keys in order. If they need too many ranges, it includes the shortest holes between them.
func (s *KeyRangeSet) Ranges() []KeyRange {
	slices.SortFunc(s.ranges, func(a, b KeyRange) int { return cmp.Compare(a.First, b.First) })
	s.join(1)
	if len(s.ranges) > maxRanges {
		distances := make([]uint64, len(s.ranges)-1)
		for i := range distances {
			distances[i] = uint64(s.ranges[i+1].First - s.ranges[i].Last)
		}
		slices.Sort(distances)
		s.join(distances[len(distances)-maxRanges])
	}
	s.sorted = len(s.ranges)
	return s.ranges
}

// join joins the sorted ranges that overlap, or are at most distance apart.
func (s *KeyRangeSet) join(distance uint64) {
	joined := s.ranges[:0]
	for _, r := range s.ranges {
		if n := len(joined); n > 0 && (r.First <= joined[n-1].Last || uint64(r.First-joined[n-1].Last) <= distance) {
			joined[n-1].Last = max(joined[n-1].Last, r.Last)
		} else {
			joined = append(joined, r)
		}
	}
	s.ranges = joined
}

// A Selection has the rows whose value in a column lies in one of some ranges, which an index can serve. The zero
// value has all rows.
type Selection struct {
	Column string
	// Times means that the column is a timestamp, and that the keys are its values read as UTC, in Unix microseconds.
	// Otherwise they are the integer parts of numbers.
	Times  bool
	Ranges []KeyRange // in order
}

// SelectNone has no rows.
var SelectNone = Selection{Column: "none"}

// Condition returns the selection as SQL, or "" for all rows.
func (s Selection) Condition(quote func(name string) string, timeLiteral func(time.Time) string) string {
	switch {
	case s.Column == "":
		return ""
	case len(s.Ranges) == 0:
		return "1 = 0"
	}
	literal := func(key int64) string {
		if s.Times {
			return timeLiteral(time.UnixMicro(key).UTC())
		}
		return strconv.FormatInt(key, 10)
	}
	terms := make([]string, len(s.Ranges))
	for i, r := range s.Ranges {
		terms[i] = quote(s.Column) + " >= " + literal(r.First)
		if r.Last != math.MaxInt64 {
			terms[i] += fmt.Sprintf(" AND %s < %s", quote(s.Column), literal(r.Last+1))
		}
	}
	return "(" + strings.Join(terms, " OR ") + ")"
}

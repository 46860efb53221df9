package purge

import "time"

// A scan that starts from the first row rests for this many times as long as its queries took.
const (
	tailRest  = 5
	sweepRest = 50
)

// schedule decides when a Worker reads which rows of a table.
//
// The tail follows the rows that are growing old and does not return to those that it has kept. The sweep reads all old
// rows, much less often, and so finds those that committed out of order or have been released since. If no index orders
// the table by age, the tail reads all rows too, and there is no sweep.
type schedule struct {
	tail, sweep scan
	unordered   bool
	tailEnd     string // where the tail's previous window ended
}

// scan is the progress of a tail or a sweep.
type scan struct {
	interval time.Duration
	due      time.Time
	after    string        // source.CandidateQuery.After
	cost     time.Duration // of the queries so far
	kept     Counts        // so far
}

func newSchedule(age time.Duration) *schedule {
	return &schedule{
		tail:  scan{interval: min(max(age/10, time.Second), 10*time.Second), kept: Counts{}},
		sweep: scan{interval: min(max(age, 5*time.Second), time.Hour), kept: Counts{}},
	}
}

// earliest returns the scan that is due first.
func (s *schedule) earliest() *scan {
	if !s.unordered && s.sweep.due.Before(s.tail.due) {
		return &s.sweep
	}
	return &s.tail
}

// advance records that a window has been handled. If that completes a scan of all old rows, it returns the kept ones.
func (s *schedule) advance(w window, kept Counts) (total Counts) {
	current, isTail := w.scan, w.scan == &s.tail
	current.kept.add(kept)
	current.cost += w.cost
	current.after, current.due = w.Next, time.Now()
	if isTail {
		if kept[Locked] > 0 && w.Resumable {
			// Read the window once more. Marking often holds the same rows, but only for a moment.
			current.after = s.tailEnd
		}
		s.tailEnd = w.Next
	}
	if !w.Done {
		if !isTail && int64(len(w.Rows)) == kept.Total() { // a sweep that finds nothing to delete is in no hurry
			current.due = current.due.Add(tailRest * w.cost)
		}
		return nil
	}
	rest := time.Duration(0)
	switch {
	case !isTail:
		total, current.after, rest = current.kept, "", sweepRest*current.cost
	case !w.Resumable:
		total, current.after, rest = current.kept, "", tailRest*current.cost
		s.tailEnd = ""
	}
	if isTail {
		s.unordered = !w.Resumable
	}
	current.due, current.cost, current.kept = w.began.Add(max(current.interval, rest)), 0, Counts{}
	return total
}

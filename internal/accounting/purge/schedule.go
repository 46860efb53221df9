package purge

import (
	"maps"
	"time"

	"github.com/outboxd/outboxd/internal/evidence"
)

// To limit its load on the database, a scan of all old rows rests for a multiple of the time that its queries took.
const (
	shortRestFactor = 5  // after a window without deletions, and after a scan of an unordered table that found work
	longRestFactor  = 50 // after a sweep, and after a scan of an unordered table that found no work
)

const maxTailInterval = time.Minute

// schedule lets a Worker delete rows soon after they become old enough, without reading the whole table every few
// seconds. A scan goes through a table's old rows, one window at a time. A table has two scans:
//
//   - The tail runs often. It continues where it stopped, so it reads only the rows that have become old since.
//   - The sweep runs rarely, and begins at the first row. It finds what the tail has passed: rows that committed out of
//     order, and kept rows that have become deletable. It ends soon after the old rows do; see readPaced.
//
// Say that rows are purged after a day. Row 7 is locked when the tail reaches it, so the tail goes on with row 8, and
// the next hourly sweep deletes row 7.
//
// A table is unordered if no index sorts it by age. Its tail cannot continue where it stopped and reads all rows, so it
// needs no sweep. Each time that tail finds no work, the pause before the next doubles, up to the sweep's interval.
type schedule struct {
	tail, sweep scan
	unordered   bool
	failed      bool          // a listing has failed since the last window
	tailEnd     string        // where the tail's previous window ended
	idlePause   time.Duration // of an unordered table; 0 if its last scan found work
}

// scan is the progress of a tail or a sweep.
type scan struct {
	isTail    bool
	interval  time.Duration // the least time from the last window of a scan to the next scan
	due       time.Time
	after     string        // where the next window begins; "" for the first row
	cost      time.Duration // of the queries so far
	kept      Counts        // so far
	foundWork bool          // it has deleted a row, or has kept one that will soon be deletable
	skip      skip          // of a sweep
}

// A skip is the beginning of a table, up to the last window that was full of rows which wait for an operator. After a
// move there may be a week of them. A sweep reads them again only once a day, in case they were replayed, or when the
// loss note has changed.
type skip struct {
	to        string // the cursor after those rows; "" if there are none
	kept      Counts // up to there
	decisions string // see evidence.Losses.Decisions
	expires   time.Time
}

const skipLifetime = 24 * time.Hour

// noteWaiting extends a sweep's skip to a window, unless that is the last or has few such rows. Call it before advance.
func (s *scan) noteWaiting(w window, kept Counts, decisions func() string) {
	if s.isTail || w.Done || 2*(kept[Missing]+kept[Earlier]) <= int64(len(w.Rows)) {
		return
	}
	if s.skip.to == "" {
		s.skip = skip{decisions: decisions(), expires: time.Now().Add(skipLifetime)}
	}
	s.skip.to, s.skip.kept = w.Next, maps.Clone(s.kept)
	s.skip.kept.Add(kept)
}

// begin makes a sweep begin after its skip, if that still holds.
func (s *scan) begin(decisions string) {
	if decisions != s.skip.decisions || time.Now().After(s.skip.expires) {
		s.skip = skip{}
		return
	}
	s.after, s.kept = s.skip.to, maps.Clone(s.skip.kept)
}

// newSchedule returns the schedule for purging rows of the given age. The tail's interval is a hundredth of that, but at
// most a minute. Below 10 s it is a tenth, and at least a second. The sweep's is the age, from 5 s to an hour.
func newSchedule(age time.Duration) *schedule {
	shortest := min(max(age/10, time.Second), 10*time.Second)
	return &schedule{
		tail:  scan{isTail: true, interval: min(max(age/100, shortest), maxTailInterval), kept: Counts{}},
		sweep: scan{interval: min(max(age, 5*time.Second), time.Hour), kept: Counts{}},
	}
}

func (s *schedule) earliest() *scan {
	if !s.unordered && s.sweep.due.Before(s.tail.due) {
		return &s.sweep
	}
	return &s.tail
}

// fail records that a listing has failed. The same scan stays due, so that a lasting error is not hidden by the other's
// success. After a second failure both begin again, because a change to the table may have invalidated their cursors.
func (s *schedule) fail() {
	if s.failed {
		for _, current := range []*scan{&s.tail, &s.sweep} {
			*current = scan{isTail: current.isTail, interval: current.interval, due: current.due, kept: Counts{}}
		}
		s.tailEnd = ""
	}
	s.failed = true
}

// advance records that a window has been handled, and schedules the next. kept counts the rows that were not deleted.
// If the window completes a scan of all old rows, advance returns those counts for the whole scan, and otherwise nil.
func (s *schedule) advance(w window, kept Counts) (total Counts) {
	s.failed = false
	current := w.scan
	current.kept.Add(kept)
	current.cost += w.cost

	deletedAny := int64(len(w.Rows)) > kept.Total()
	soonDeletable := kept[Locked] > 0 || kept[Reason(evidence.ReasonPending)] > 0
	if deletedAny || soonDeletable {
		current.foundWork = true
	}

	if current.isTail {
		s.moveTail(w, kept)
	} else {
		current.after = w.Next
	}
	if w.Done {
		return s.finish(w)
	}

	current.due = time.Now()
	readsAllRows := !current.isTail || s.unordered
	if readsAllRows && !deletedAny { // such a scan is in no hurry
		current.due = current.due.Add(shortRestFactor * w.cost)
	}
	return nil
}

// moveTail sets where the tail's next window begins, which is normally after w.
//
// Marking often locks the same rows, but only for a moment. So if the last window of an ordered table had locked rows,
// the tail goes back to the end of the previous window, and reads them once more.
func (s *schedule) moveTail(w window, kept Counts) {
	if kept[Locked] > 0 && w.Resumable {
		w.scan.after = s.tailEnd
	} else {
		w.scan.after = w.Next
	}
	s.tailEnd = w.Next
}

// finish ends a scan after its last window, and schedules the next scan. If the scan has read all old rows, finish
// returns the counts of those that it kept, and otherwise nil.
func (s *schedule) finish(last window) (total Counts) {
	current := last.scan
	var rest time.Duration
	switch {
	case !current.isTail:
		total = current.kept
		current.after = ""
		rest = longRestFactor * current.cost
	case last.Resumable: // an index orders the rows by age, so the tail continues from where it is
		s.unordered = false
	default: // the tail has read the whole table, and must begin again
		total = current.kept
		current.after = ""
		rest = s.unorderedRest()
		s.tailEnd = ""
		s.unordered = true
	}

	current.due = last.began.Add(max(current.interval, rest))
	current.cost = 0
	current.kept = Counts{}
	current.foundWork = false
	return total
}

// unorderedRest returns the pause after the tail has read the whole table.
func (s *schedule) unorderedRest() time.Duration {
	if s.tail.foundWork {
		s.idlePause = 0
		return shortRestFactor * s.tail.cost
	}
	s.idlePause = min(2*max(s.idlePause, s.tail.interval), s.sweep.interval)
	return max(s.idlePause, longRestFactor*s.tail.cost)
}

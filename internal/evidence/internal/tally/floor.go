package tally

import "time"

// SettlingTime is how long some keys must have had no commit before they are assumed to get no more. Until then, a row
// that the counts cannot confirm is in doubt, and afterwards it is taken as read. The hour is a choice, which the
// commands print as their assumption: a shorter one would trust more long transactions, and a longer one would make
// more recoveries ask for a decision.
const SettlingTime = time.Hour

// settled reports whether the table's last commit is at least SettlingTime after the given one.
func (t *table) settled(commit int64) bool { return t.lastCommit-commit >= SettlingTime.Microseconds() }

// lateStart describes the rows that were read before a table's tally began. They are assumed to have keys up to the
// floor.
//
// The tally begins at 09:00 with id 500, and has reached id 800 an hour (SettlingTime) later. The floor rises to 800 and
// then stays. An id up to 800 that is in no span may have been read before 09:00; a higher one was not.
type lateStart struct {
	partial     bool  // there are such rows; otherwise the other fields are 0
	firstCommit int64 // of the first row that the tally counted
	floor       int64
	floorCommit int64 // the last commit time of a row with a key up to floor
}

// raiseFloor updates the floor of a partial tally for a row that is being added.
func (s *lateStart) raiseFloor(key, commit int64) {
	switch {
	case s.firstCommit == 0:
		s.firstCommit = commit
		s.floor = key
	case commit-s.firstCommit < SettlingTime.Microseconds():
		s.floor = max(s.floor, key)
	}
	if key <= s.floor {
		s.floorCommit = max(s.floorCommit, commit)
	}
}

// mayPredateTally reports whether a row with this key may have been read before the tally began.
func (s *lateStart) mayPredateTally(key int64) bool { return s.partial && key <= s.floor }

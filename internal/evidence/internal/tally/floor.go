package tally

// raiseFloor updates the floor of a partial tally for a row that is being added.
func (t *table) raiseFloor(key, commit int64) {
	switch {
	case t.firstCommit == 0:
		t.firstCommit = commit
		t.floor = key
	case commit-t.firstCommit < SettlingTime.Microseconds():
		t.floor = max(t.floor, key)
	}
	if key <= t.floor {
		t.floorCommit = max(t.floorCommit, commit)
	}
}

// mayPredateTally reports whether a row with this key may have been read before the tally began.
func (t *table) mayPredateTally(key int64) bool { return t.partial && key <= t.floor }

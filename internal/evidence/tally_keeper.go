package evidence

import (
	"slices"
	"sync"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// tallyKeeper provides the tally for each checkpoint.
//
// The reader is ahead of the saves. Say that it has counted rows 1 to 300 in three batches, but Kafka has only
// acknowledged the first, so the position after row 100 is saved. The tally in that checkpoint must have just those 100
// rows. So a copy, called a point, is kept after each batch, until a later position has been saved.
//
// A tally is partial if it does not count all the rows that the connector has read, as after an upgrade from a version
// without one. A baseline makes up for that.
//
// It is safe for concurrent use.
type tallyKeeper struct {
	columns tally.ColumnsFunc // nil: nothing is counted, and no tally is saved

	mu      sync.Mutex
	counter *tally.Counter // the running count of the open stream; nil until resume is first called
	points  []tallyPoint   // oldest first
	// generation changes when the tally is replaced. A baseline is counted between needsBaseline and setBaseline, and
	// is discarded if the generation has changed meanwhile.
	generation int
	// stream changes with generation, and when a stream is opened. Until then, each tally grows out of the one before.
	stream  int
	resumed tally.Tally // at the beginning of the stream
}

// tallyPoint is the tally of the rows before a position.
type tallyPoint struct {
	pos   source.Position
	tally tally.Tally
}

// reset makes t the tally at pos, and forgets all others.
func (k *tallyKeeper) reset(pos source.Position, t tally.Tally) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.points = []tallyPoint{{pos, t}}
	k.generation++
	k.stream++
}

// makePartial replaces every tally by an empty, partial one. It is for when some of the counted rows will never be
// published, as after parked events were dropped. Their ids are unknown, so no count proves anything any more.
func (k *tallyKeeper) makePartial() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.generation++
	k.stream++
	k.resumed = tally.Tally{Partial: true}
	k.changeAllLocked(func(t *tally.Tally) { *t = tally.Tally{Partial: true} })
}

// needsBaseline reports whether a partial tally begins at pos, and has no baseline yet. generation is for setBaseline.
func (k *tallyKeeper) needsBaseline(pos source.Position) (generation int, needed bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	t := k.atLocked(pos)
	return k.generation, k.columns != nil && t.NeedsBaseline()
}

// setBaseline adds a baseline to the tally at every position, unless the tally has been replaced since needsBaseline.
func (k *tallyKeeper) setBaseline(generation int, b tally.Baseline) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if generation == k.generation {
		k.changeAllLocked(func(t *tally.Tally) { t.Baseline = b })
	}
}

// changeAllLocked applies a change to the tally at every point, and to the running count.
func (k *tallyKeeper) changeAllLocked(change func(*tally.Tally)) {
	for i := range k.points {
		change(&k.points[i].tally)
	}
	if k.counter != nil {
		change(&k.counter.Tally)
	}
}

// indexLocked returns the index of the last point at pos, or -1.
func (k *tallyKeeper) indexLocked(pos source.Position) int {
	for i, p := range slices.Backward(k.points) {
		if p.pos == pos {
			return i
		}
	}
	return -1
}

// pointsBeforeLocked returns the number of points before the last one at pos, or 0 if pos is unknown.
func (k *tallyKeeper) pointsBeforeLocked(pos source.Position) int { return max(0, k.indexLocked(pos)) }

// atLocked returns the tally at pos. For an unknown position that is an empty, partial one, which proves nothing.
func (k *tallyKeeper) atLocked(pos source.Position) tally.Tally {
	if i := k.indexLocked(pos); i >= 0 {
		return k.points[i].tally
	}
	return tally.Tally{Partial: true}
}

// resume continues from the tally at pos, where a new stream has been opened.
func (k *tallyKeeper) resume(pos source.Position) {
	if k.columns == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	t := k.atLocked(pos)
	k.counter = tally.NewCounter(t, k.columns)
	k.points = k.points[:k.pointsBeforeLocked(pos)] // the later positions will be read again
	k.points = append(k.points, tallyPoint{pos, t})
	k.stream++
	k.resumed = t
}

// atResume returns the tally with which the stream began.
func (k *tallyKeeper) atResume() *tally.Tally {
	k.mu.Lock()
	defer k.mu.Unlock()
	return new(k.resumed)
}

// last returns the last point that the reader has reached, and the number of its stream.
func (k *tallyKeeper) last() (_ tallyPoint, stream int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.points) == 0 {
		return tallyPoint{}, k.stream
	}
	return k.points[len(k.points)-1], k.stream
}

// latest returns the position of the last point.
func (k *tallyKeeper) latest() source.Position {
	at, _ := k.last()
	return at.pos
}

// jump records that no row was read between two positions.
func (k *tallyKeeper) jump(from, to source.Position) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.points = append(k.points, tallyPoint{to, k.atLocked(from)})
}

// count counts a batch of rows. If pos, the position after them, is not empty, it keeps a copy of the tally there.
// With holdWitness, no row of the batch replaces a witness.
func (k *tallyKeeper) count(rows []source.Row, pos source.Position, holdWitness bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.counter.HoldWitness = holdWitness
	k.counter.Add(rows)
	if pos != "" {
		k.points = append(k.points, tallyPoint{pos, k.counter.Copy()})
	}
}

func (k *tallyKeeper) at(pos source.Position) tally.Tally {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.atLocked(pos)
}

// forgetBefore removes the points before pos. Once pos is saved, no checkpoint will need them.
func (k *tallyKeeper) forgetBefore(pos source.Position) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.points = slices.Delete(k.points, 0, k.pointsBeforeLocked(pos))
}

// forgetTables removes tables from the tally at a position.
func (k *tallyKeeper) forgetTables(at source.Position, gone func(table string) bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if i := k.indexLocked(at); i >= 0 {
		k.points[i].tally.Forget(gone)
	}
}

// restart discards the counts of a table's integer ids at every position. Other rows may have those ids now, as after
// TRUNCATE, and must not be taken for the ones that were read.
func (k *tallyKeeper) restart(table string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.changeAllLocked(func(t *tally.Tally) { t.Restart(table) })
}

// mergePurged is tally.Counter.MergePurged. It applies to the positions that have yet to be read.
func (k *tallyKeeper) mergePurged(table *source.Table, after, before *database.Candidate) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.counter != nil {
		k.counter.MergePurged(table, after, before)
	}
}

// readSoFar returns the bounds of the rows that the reader has counted for a table.
func (k *tallyKeeper) readSoFar(table string) source.RowSet {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.counter == nil {
		return source.RowSet{Partial: true}
	}
	return k.counter.Bounds(table)
}

// lastCommit returns the commit time of the last row that the reader has counted, or zero.
func (k *tallyKeeper) lastCommit() time.Time {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.counter == nil {
		return time.Time{}
	}
	return k.counter.LastCommit().UTC()
}

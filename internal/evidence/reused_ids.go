package evidence

import (
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

// IDUse says how a row with an integer id compares with the rows that were read from its table.
type IDUse = tally.IDUse

// The values of IDUse.Overlap and IDUse.Age.
const (
	IDAbove   = tally.Above
	IDAmong   = tally.Among
	IDRewound = tally.Rewound
	IDTaken   = tally.Taken

	OldRow = tally.Old
	NewRow = tally.New
)

// A Suspect is a new event whose id is not above those that were read.
type Suspect struct {
	Index int // among the rows
	IDUse
}

// Suspects returns those among the next rows of the stream, which have not been counted yet.
func (r *Recorder) Suspects(rows []source.Row) (found []Suspect) {
	r.mu.Lock()
	leftOut := r.state.tally.LeftOut
	r.mu.Unlock()

	k := &r.tally
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.counter == nil {
		return nil
	}
	committed := k.points[len(k.points)-1].tally
	committed.LeftOut = leftOut
	for i, use := range k.counter.Suspects(&committed, rows) {
		found = append(found, Suspect{i, use})
	}
	return found
}

// HighestID returns the highest integer id that the stream has counted in a table, or 0.
func (r *Recorder) HighestID(table string) int64 {
	if highest := r.tally.readSoFar(table).MaxID; highest != nil {
		return *highest
	}
	return 0
}

// IDUse compares a row with the old tally. ok is false unless its id is an integer.
//
// mayBeRedated means that a row which looks new may be an old one whose creation time was updated.
func (r *Recovery) IDUse(row Row) (use IDUse, mayBeRedated, ok bool) {
	use, ok = r.Audit.census.IDUse(row.Table, row.ID, row.Traits)
	return use, !row.InLog && r.Audit.census.MayBeRedated(row.Table), ok
}

// IDsMayBeReused reports whether a table looks as if it had been emptied or restored.
func (r *Recovery) IDsMayBeReused(table string) bool { return r.Audit.census.IDsMayBeReused(table) }

// UndoneIDs has, by table, the highest id that was published before the database went back. It follows a recovery's
// Result, whose tally has only the rows that exist. If nobody raises the counter, the stream then stops at its next id.
type UndoneIDs map[string]int64

func (f UndoneIDs) applyTo(s *State) {
	for table, highest := range f {
		s.tally.KeepPublished(table, highest)
	}
}

// IDsHaveGoneBack reports whether a table's last rows have lower ids than earlier ones, because its ids began again.
func (s *State) IDsHaveGoneBack(table string) bool { return s.tally.IsRewound(table) }

// CreationText returns Traits.Created as the text of a Unix time, or of a timestamp as the log has it, without a zone.
func CreationText(created int64) string { return tally.CreationText(created) }

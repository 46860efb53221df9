package evidence

import (
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// RowsToPublish selects at least the rows that were settled as Published, and the late ones. It spares the listing from
// which they are published most of the skimmed rows.
func (r *Recovery) RowsToPublish(table string) database.Selection {
	s := r.skimming[table]
	if s == nil || !s.maySkim {
		return database.Selection{}
	}
	return s.selection(&s.toPublish)
}

// notePublishedAfterSkim notes a row that the recovery publishes. Those of the log follow all the others.
func (r *Recovery) notePublishedAfterSkim(row Row) {
	s := r.skimming[row.Table]
	if s == nil || !s.maySkim || row.InLog {
		return
	}
	spot := s.LocateBy(row.ID, row.Traits)
	s.toPublish.add(&spot)
	if row.Rank <= s.order.unsafeUpTo {
		r.skimOnlyBefore(row)
	}
}

// AddIfLate takes a row that was not compared, and reports whether it is late: committed after the scan, rather than
// skimmed. RowsToPublish then selects it. Without SkimmedIDs, the answer can be MaybeMember.
func (r *Recovery) AddIfLate(table string, listed *database.Listed) (late source.Membership) {
	s := r.skimming[table]
	if s == nil {
		return source.Member
	}
	spot, how := s.classify(listed)
	switch ids := r.SkimmedIDs(table); {
	case ids != nil && ids.Contains(spot.Key):
		return source.NotMember
	case ids == nil && how != compared && s.rows > 0:
		return source.MaybeMember
	}
	s.toPublish.add(&spot)
	return source.Member
}

// SkimmedIDs returns the ids of a table's skimmed rows, or nil unless they are integers that source.IDBitmapBuilder can
// hold.
func (r *Recovery) SkimmedIDs(table string) *source.IDBitmap {
	if s := r.skimming[table]; s != nil && s.ids != nil {
		return s.ids.IDs()
	}
	return nil
}

package evidence

import (
	"github.com/outboxd/outboxd/internal/contract/keyrange"
	"github.com/outboxd/outboxd/internal/contract/summary"
	"github.com/outboxd/outboxd/source"
)

// RowsToPublish selects at least the rows that were settled as Published, as far as their table has them.
func (r *Recovery) RowsToPublish(table string) keyrange.Selection {
	s := r.skimming[table]
	if s == nil || !s.scanned {
		return keyrange.Selection{}
	}
	return s.selection(&s.toPublish)
}

// NoteLateRow adds a row that was committed after the comparison to the RowsToPublish.
func (r *Recovery) NoteLateRow(table string, listed *source.Listed) {
	if s, spot, _, _ := r.locate(table, listed); s != nil {
		s.toPublish.add(&spot)
	}
}

// WasSkimmedBefore is WasSkimmed for a row that may have been committed after the scan. Only integer ids are remembered.
func (r *Recovery) WasSkimmedBefore(table string, listed *source.Listed) source.Membership {
	s, spot, wasRead, leftOut := r.locate(table, listed)
	switch ids := r.SkimmedIDs(table); {
	case ids != nil && ids.Contains(spot.Key):
		return source.Member
	case ids == nil && (wasRead || leftOut) && s.skimmed > 0:
		return source.MaybeMember
	}
	return source.NotMember
}

// SkimmedIDs returns the ids of a table's skimmed rows, or nil if they are unknown.
func (r *Recovery) SkimmedIDs(table string) *summary.IDs {
	if s := r.skimming[table]; s != nil && s.ids != nil {
		return s.ids.IDs()
	}
	return nil
}

// notePublishedAfterSkim notes a row that the recovery publishes. Those of the log follow all the others.
func (r *Recovery) notePublishedAfterSkim(row Row) {
	s := r.skimming[row.Table]
	if s == nil || !s.scanned || row.InLog {
		return
	}
	spot := s.LocateBy(row.ID, row.Traits)
	s.toPublish.add(&spot)
	if row.Rank <= s.order.unsafeUpTo {
		r.SkimOnlyBefore(row)
	}
}

package evidence

import (
	"cmp"
	"fmt"

	"github.com/outboxd/outboxd/source"
)

// maxIDs bounds the ids, or ranges of consecutive ids, that an eventSet holds for one table. They take about 20 MB.
const maxIDs = 1_000_000

// reasonTooMany is the reason in eventSet.incompleteReasons for a table that has reached maxIDs.
var reasonTooMany = fmt.Sprintf("there are more than %d such events", maxIDs)

// eventSet holds event ids by table, such as the ids of the events that are still waiting in the log. The zero value is
// empty.
//
// If it cannot list all events of a table, any row of that table is a possible member. Say that it has the event with
// id 7 and an event whose id is unknown. Row 7 is then a source.Member, and every other row a source.MaybeMember.
type eventSet struct {
	ids               RowIDs
	incompleteReasons map[string]string // by table
}

func (s *eventSet) add(table string, id []byte) {
	if s.ids == nil {
		s.ids = RowIDs{}
	}
	switch ids := s.ids[table]; {
	case s.incompleteReasons[table] == reasonTooMany:
	case ids != nil && ids.Size() >= maxIDs:
		s.noteIncomplete(table, reasonTooMany)
	default:
		s.ids.Add(table, id)
	}
}

// noteIncomplete records that the set lacks some events of a table, which makes each of its rows a possible member.
func (s *eventSet) noteIncomplete(table, why string) {
	if s.incompleteReasons == nil {
		s.incompleteReasons = map[string]string{}
	}
	s.incompleteReasons[table] = why
}

// anyTable stands for all tables in noteIncomplete.
const anyTable = ""

// whyIncomplete says why any row of a table may be a member, or returns "".
func (s *eventSet) whyIncomplete(table string) string {
	return cmp.Or(s.incompleteReasons[table], s.incompleteReasons[anyTable])
}

// isIncomplete reports whether the set may lack some events of a table.
func (s *eventSet) isIncomplete(table string) bool { return s.whyIncomplete(table) != "" }

func (s *eventSet) contains(table string, id []byte) source.Membership {
	switch {
	case s.ids.Contains(table, id):
		return source.Member
	case s.isIncomplete(table):
		return source.MaybeMember
	}
	return source.NotMember
}

// RowIDs holds event ids by table.
type RowIDs map[string]*source.IDSet

// Add adds an id.
func (r RowIDs) Add(table string, id []byte) {
	if r[table] == nil {
		r[table] = &source.IDSet{}
	}
	r[table].Add(id)
}

// Contains reports whether the id was added.
func (r RowIDs) Contains(table string, id []byte) bool {
	return r[table] != nil && r[table].Contains(id)
}

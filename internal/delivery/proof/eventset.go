package proof

import (
	"fmt"

	"github.com/outboxd/outboxd/source"
)

// maxIDs bounds the ids, or ranges of consecutive ids, that an eventSet holds for one table. They take about 20 MB.
const maxIDs = 1_000_000

// eventSet holds event ids by table. The zero value is empty.
type eventSet struct {
	ids     map[string]*source.IDSet
	unknown map[string]string // why any row of a table may be a member
}

func (s *eventSet) add(table string, id []byte) {
	ids := s.ids[table]
	switch {
	case s.unknown[table] != "":
		return
	case ids == nil:
		if s.ids == nil {
			s.ids = map[string]*source.IDSet{}
		}
		ids = &source.IDSet{}
		s.ids[table] = ids
	case ids.Size() >= maxIDs:
		s.addAll(table, fmt.Sprintf("there are more than %d such events", maxIDs))
		return
	}
	ids.Add(id)
}

// addAll makes every row of the table a possible member.
func (s *eventSet) addAll(table, why string) {
	if s.unknown == nil {
		s.unknown = map[string]string{}
	}
	s.unknown[table] = why
	delete(s.ids, table)
}

func (s *eventSet) mayContain(table string, id []byte) bool {
	return s.unknown[table] != "" || s.ids[table] != nil && s.ids[table].Contains(id)
}

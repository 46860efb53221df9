package evidence

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// maxListedLosses is how many ranges of ids an incident lists if it has bounds to fall back on. The list is exact, but
// each range takes room in the note. Beyond it, the incident applies to every row within its bounds, which keeps
// more rows, and makes the consent to it cover more. The number is a judgement.
const maxListedLosses = 1000

// An incident has rows of one table whose records a topic was seen to lack. The JSON form is stored.
type incident struct {
	Table string        `json:"table"`
	Topic string        `json:"topic"`
	Rows  source.RowSet `json:"rows"`
	// MinID and MinCreated are the lower bounds, which a RowSet lacks.
	MinID      int64     `json:"min_id,omitempty"`
	MinCreated time.Time `json:"min_created,omitzero"`
	Count      int64     `json:"count"`
	GivenUp    bool      `json:"given_up,omitempty"`

	cachedKey string
}

// key identifies an incident by its rows, so that consent to it covers no row that is added later.
func (i *incident) key() string {
	if i.cachedKey == "" {
		i.cachedKey = ledger.Hash(i.Table, i.Topic, ledger.JSON(i.Rows), i.MinID, i.MinCreated.UnixMicro(), i.Count)
	}
	return i.cachedKey
}

// has reports whether a row may belong to the incident. If that has only the bounds "ids 200 to 900", it has each of those
// rows unless the row is known to belong in another topic.
func (i *incident) has(row Row) bool {
	if i.Table != row.Table {
		return false
	}
	if membership := ledger.Contains(&i.Rows, row.ID, row.Created); membership != source.MaybeMember {
		return membership == source.Member
	}
	n, isInteger := integerID(row.ID)
	hasLowerID := isInteger && i.Rows.MaxID != nil && n < i.MinID
	isOlder := !row.Created.IsZero() && row.Created.Before(i.MinCreated)
	hasOtherTopic := row.Location.Topic != "" && row.Location.Topic != i.Topic
	return !hasLowerID && !isOlder && !hasOtherTopic
}

// absorb adds the rows of another incident.
func (i *incident) absorb(other *incident) {
	i.extendDownTo(other.MinID, other.MinCreated)
	i.Rows = i.Rows.Union(other.Rows)
	i.Count += other.Count
}

// extendDownTo makes the lower bounds cover rows that are about to be added.
func (i *incident) extendDownTo(id int64, created time.Time) {
	if i.Count == 0 || id < i.MinID {
		i.MinID = id
	}
	if i.Count == 0 || created.Before(i.MinCreated) {
		i.MinCreated = created
	}
}

// isTooLongToList applies maxListedLosses. Without bounds the incident would have every row of its table, so it then
// lists as many as a RowSet can.
func (i *incident) isTooLongToList() bool {
	if ledger.HasBound(&i.Rows) {
		return i.Rows.IDs.Size() > maxListedLosses
	}
	return i.Rows.IDs.Size() > source.MaxRowSetSize
}

// forgetList reduces the rows to their bounds.
func (i *incident) forgetList() { i.Rows, i.cachedKey = ledger.BoundsOf(&i.Rows), "" }

// Incidents collects the rows that one look at the tables finds missing, for Losses.Add. The zero value has none.
type Incidents struct {
	byTopic map[tableTopic]*incident
}

type tableTopic struct{ table, topic string }

// Add adds a row.
func (s *Incidents) Add(table, topic string, row *database.Candidate) {
	if s.byTopic == nil {
		s.byTopic = map[tableTopic]*incident{}
	}
	i := s.byTopic[tableTopic{table, topic}]
	if i == nil {
		i = &incident{Table: table, Topic: topic}
		s.byTopic[tableTopic{table, topic}] = i
	}
	created := row.Created.UTC()
	if !ledger.IsStorable(created) {
		created = time.Time{}
	}
	n, _ := integerID(row.ID)
	i.extendDownTo(n, created)
	i.Rows.Add(row.ID, created)
	i.Count++
}

// Has reports whether a row of a table and topic was added.
func (s *Incidents) Has(table, topic string) bool { return s.byTopic[tableTopic{table, topic}] != nil }

// IsEmpty reports whether no row was added.
func (s *Incidents) IsEmpty() bool { return len(s.byTopic) == 0 }

// TopicsWithMany returns the topics that lack more rows of a table than an incident is sure to list.
func (s *Incidents) TopicsWithMany(table string) map[string]bool {
	topics := map[string]bool{}
	for _, i := range s.byTopic {
		if i.Table == table && i.Count > maxListedLosses {
			topics[i.Topic] = true
		}
	}
	return topics
}

// sorted returns copies of the incidents, by table and topic.
func (s *Incidents) sorted() (all []incident) {
	for _, i := range s.byTopic {
		all = append(all, *i)
	}
	slices.SortFunc(all, func(a, b incident) int { return cmp.Or(cmp.Compare(a.Table, b.Table), cmp.Compare(a.Topic, b.Topic)) })
	return all
}

func integerID(id []byte) (int64, bool) {
	if len(id) > len("-9223372036854775808") { // spares a UUID the cost of an error
		return 0, false
	}
	n, err := strconv.ParseInt(string(id), 10, 64)
	return n, err == nil
}

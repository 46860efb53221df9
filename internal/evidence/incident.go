package evidence

import (
	"cmp"
	"encoding/json"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
)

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

	hash string // caches key
}

// key identifies an incident by its rows, so that consent to it covers no row that is added later.
func (i *incident) key() string {
	if i.hash == "" {
		rows, _ := json.Marshal(i.Rows)
		i.hash = ledger.Hash(i.Table, i.Topic, string(rows), i.MinID, i.MinCreated.UnixMicro(), i.Count)
	}
	return i.hash
}

// has reports whether a row may belong to the incident. Within bounds, only its topic tells it from the rows of others.
func (i *incident) has(row Row) bool {
	if i.Table != row.Table {
		return false
	}
	rows := ledger.Period{Rows: i.Rows}
	if membership := rows.Contains(row.ID, row.Created); membership != source.MaybeMember {
		return membership == source.Member
	}
	n, isInteger := integerID(row.ID)
	hasLowerID := isInteger && i.Rows.MaxID != nil && n < i.MinID
	isOlder := !row.Created.IsZero() && row.Created.Before(i.MinCreated)
	return !hasLowerID && !isOlder && cmp.Or(row.Location.Topic, i.Topic) == i.Topic
}

// lowerBounds makes the lower bounds cover rows that are about to be added.
func (i *incident) lowerBounds(id int64, created time.Time) {
	if i.Count == 0 || id < i.MinID {
		i.MinID = id
	}
	if i.Count == 0 || created.Before(i.MinCreated) {
		i.MinCreated = created
	}
}

func (i *incident) forgetList() { i.Rows, i.hash = ledger.BoundsOf(&i.Rows), "" }

// Incidents collects the rows that one look at the tables finds missing. The zero value has none.
type Incidents struct {
	byTopic map[[2]string]*incident // by table and topic
}

// Add adds a row.
func (s *Incidents) Add(table, topic string, row *source.Candidate) {
	if s.byTopic == nil {
		s.byTopic = map[[2]string]*incident{}
	}
	i := s.byTopic[[2]string{table, topic}]
	if i == nil {
		i = &incident{Table: table, Topic: topic}
		s.byTopic[[2]string{table, topic}] = i
	}
	created := row.Created.UTC()
	if !isStorable(created) {
		created = time.Time{}
	}
	n, _ := integerID(row.ID)
	i.lowerBounds(n, created)
	i.Rows.Add(row.ID, created)
	i.Count++
}

// Has reports whether a row of a table and topic was added.
func (s *Incidents) Has(table, topic string) bool { return s.byTopic[[2]string{table, topic}] != nil }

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

func integerID(id []byte) (int64, bool) {
	if len(id) > len("-9223372036854775808") { // spares a UUID the cost of an error
		return 0, false
	}
	n, err := strconv.ParseInt(string(id), 10, 64)
	return n, err == nil
}

// isStorable reports whether JSON can hold a time, which is not true of all that a database can.
func isStorable(t time.Time) bool { return 0 <= t.Year() && t.Year() <= 9999 }

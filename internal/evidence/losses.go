package evidence

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
)

const (
	// maxListedLosses limits the list of an incident's rows, in ranges of ids. Beyond it, the incident has only bounds.
	maxListedLosses = 1000
	// maxLossBytes is the size of the note beyond which it gives up precision.
	maxLossBytes = 256 << 10
	// maxGivenUp limits each table's incidents that were given up. Forgetting one only keeps rows.
	maxGivenUp = 16
)

// Losses is the loss note: what purging has found missing, and what an operator has given up.
//
// Once retention has passed, a lost record looks like an expired one, so only this note keeps its row. It is stored
// beside the checkpoint, because `outboxd purge` has no lease. No release reads it.
//
// The zero value is empty. It is not safe for concurrent use.
type Losses struct {
	stored storedLosses
	// onlyNow has the keys of what this process has given up. See excuses.
	onlyNow map[string]bool
}

type storedLosses struct {
	Incidents []*incident `json:"incidents,omitempty"`
	Periods   []string    `json:"periods,omitempty"` // the keys of those that were given up
	Names     []string    `json:"names,omitempty"`   // of the offers that were taken, oldest first
	// Copies outlasts the purged rows that have shown a topic to be a copy.
	Copies copyEnds `json:"copies,omitempty"`
}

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

// ParseLosses decodes the result of Encode, or "". The result is empty after an error.
func ParseLosses(text string) (*Losses, error) {
	l := &Losses{}
	if err := json.Unmarshal([]byte(cmp.Or(text, "{}")), &l.stored); err != nil {
		return &Losses{}, fmt.Errorf("parse the note of missing rows: %w", err)
	}
	l.stored.Incidents = slices.DeleteFunc(l.stored.Incidents, func(i *incident) bool { return i == nil })
	return l, nil
}

// Replace takes the contents of a note that was loaded later.
func (l *Losses) Replace(later *Losses) { l.stored = later.stored }

// IsEmpty reports whether the note changes nothing for any row.
func (l *Losses) IsEmpty() bool { return len(l.stored.Incidents) == 0 && len(l.stored.Periods) == 0 }

// Encode returns the stored form. It may first give up precision; see shrink.
func (l *Losses) Encode() string {
	l.shrink()
	return l.marshal()
}

func (l *Losses) marshal() string {
	text, _ := json.Marshal(l.stored) // cannot fail for times within range
	return string(text)
}

// Decisions returns a value that changes whenever a kept row may have become deletable.
func (l *Losses) Decisions() string {
	text, _ := json.Marshal(l.stored.Incidents)
	return ledger.Hash(string(text), l.stored.Periods)
}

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

// lowerBounds makes the lower bounds cover rows that are about to be added.
func (i *incident) lowerBounds(id int64, created time.Time) {
	if i.Count == 0 || id < i.MinID {
		i.MinID = id
	}
	if i.Count == 0 || created.Before(i.MinCreated) {
		i.MinCreated = created
	}
}

// Add remembers missing rows. A table and a topic have at most one incident that is not given up.
func (l *Losses) Add(found *Incidents) {
	for _, key := range slices.SortedFunc(maps.Keys(found.byTopic), func(a, b [2]string) int { return slices.Compare(a[:], b[:]) }) {
		added := *found.byTopic[key]
		at := slices.IndexFunc(l.stored.Incidents, func(i *incident) bool {
			return !i.GivenUp && i.Table == added.Table && i.Topic == added.Topic
		})
		if at >= 0 {
			open := l.stored.Incidents[at]
			added.lowerBounds(open.MinID, open.MinCreated)
			added.Rows = added.Rows.Union(open.Rows)
			added.Count += open.Count
			l.stored.Incidents = slices.Delete(l.stored.Incidents, at, at+1)
		}
		if size := added.Rows.IDs.Size(); size > source.MaxRowSetSize || (size > maxListedLosses && ledger.HasBound(&added.Rows)) {
			added.forgetList()
		}
		l.stored.Incidents = append(l.stored.Incidents, &added)
	}
	l.shrink()
}

func (i *incident) forgetList() { i.Rows, i.hash = ledger.BoundsOf(&i.Rows), "" }

// shrink keeps the note within maxLossBytes, if it can. No step lets a row go.
func (l *Losses) shrink() {
	if len(l.marshal()) > maxLossBytes {
		l.stored.Copies = nil
	}
	if len(l.marshal()) > maxLossBytes {
		l.stored.Incidents = slices.DeleteFunc(l.stored.Incidents, func(i *incident) bool { return i.GivenUp && !i.Rows.IDs.IsZero() })
		for _, i := range l.stored.Incidents {
			i.forgetList()
		}
	}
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

// Bounds says which rows the consent to an offer covers, if some of them are too many to list. Otherwise it is empty.
func (o Offer) Bounds() (steps advice.Advice) {
	for _, i := range o.incidents {
		if !i.Rows.Partial {
			continue
		}
		var bounds []string
		if i.Rows.MaxID != nil {
			bounds = append(bounds, fmt.Sprintf("an id from %d to %d", i.MinID, *i.Rows.MaxID))
		}
		if !i.Rows.MaxCreated.IsZero() {
			bounds = append(bounds, "a creation time from "+i.MinCreated.Format(time.DateTime)+" to "+i.Rows.MaxCreated.Format(time.DateTime))
		}
		text := fmt.Sprintf("Giving up %s covers every row of %s that belongs in topic %q and has %s, even if Kafka loses its record later.", o.Name, i.Table, i.Topic, strings.Join(bounds, " and "))
		if len(bounds) == 0 { // see excuses
			text = fmt.Sprintf("Giving up %s covers every row of %s that belongs in topic %q, but only in a purge that has both --give-up and --older-than.", o.Name, i.Table, i.Topic)
		}
		steps = advice.Join(steps, advice.Do("The missing rows are too many to list. %s", text))
	}
	return steps
}

// incidentOf returns a row's incident, or nil. One that is not given up comes first.
func (l *Losses) incidentOf(row Row) (found *incident) {
	for _, i := range l.stored.Incidents {
		switch {
		case !i.has(row):
		case !i.GivenUp:
			return i
		case !i.Rows.Unbounded() || l.onlyNow[i.key()]: // see excuses
			found = i
		}
	}
	return found
}

// isGivenUp reports whether an operator has given up a period.
func (l *Losses) isGivenUp(place *earlierPlace) bool {
	return slices.Contains(l.stored.Periods, place.key)
}

// excuses reports whether a period's rows may be deleted even if Kafka should have them.
//
// A table may have neither integer ids nor creation times, and too many rows to list. Any row may then be among those
// that were given up, even a future one. Such consent holds only for the purge that gives it.
func (l *Losses) excuses(place *earlierPlace) bool {
	return l.isGivenUp(place) && (!place.Rows.Unbounded() || l.onlyNow[place.key])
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

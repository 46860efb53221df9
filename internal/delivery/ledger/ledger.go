// Package ledger records which rows a connector has passed without publishing them.
//
// A row that precedes the checkpoint, is not parked and matches no exclusion has been delivered. That proof does not
// depend on Kafka's retention. The ledger is stored with the checkpoint, so it changes atomically with the position.
// Where it is imprecise, it errs towards reporting a delivered row as excluded.
package ledger

import (
	"time"

	"github.com/outboxd/outboxd/source"
)

// Kind is the cause of an exclusion. The values are stored.
type Kind string

// The kinds of exclusions.
const (
	LeftOut    Kind = "left_out"   // omitted by OUTBOXD_START=now or a snapshot filter, or possibly under an earlier Mapping
	Skipped    Kind = "skipped"    // skipped, or dropped while parked
	Gap        Kind = "gap"        // in the table when a part of the log was passed over; some may have been delivered
	Unverified Kind = "unverified" // older than the ledger, or than Kafka's retention when recover compared them
)

// Exclusion is a set of rows that were not, or may not have been, published.
type Exclusion struct {
	Kind   Kind          `json:"kind"`
	At     time.Time     `json:"at"`
	Reason string        `json:"reason,omitempty"`
	Rows   source.RowSet `json:"rows"`
	// Accepted is set once recover has shown these rows to an operator, who chose to leave them unpublished.
	Accepted bool `json:"accepted,omitempty"`
}

// Table is the record of one outbox table.
type Table struct {
	// Recorded is set if Exclusions accounts for all earlier rows. Otherwise every row is Unverified.
	Recorded   bool        `json:"recorded,omitempty"`
	Exclusions []Exclusion `json:"exclusions,omitempty"`
	Mapping
}

// Ledger holds the records of a connector's tables. The zero value has none.
type Ledger struct {
	Tables map[string]*Table `json:"tables"` // by source.Table.String
}

// Table returns a table's record, which it creates if necessary.
func (l *Ledger) Table(name string) *Table {
	if l.Tables == nil {
		l.Tables = map[string]*Table{}
	}
	if l.Tables[name] == nil {
		l.Tables[name] = &Table{}
	}
	return l.Tables[name]
}

// Match is the exclusion that applies to a row. The zero value means that there is none.
type Match struct {
	Kind     Kind
	Listed   bool // the row is known to be in the exclusion, rather than only within its bounds
	Accepted bool
}

// Lookup returns the strongest exclusion that applies to a row. created is as for source.RowSet.Add.
func (l *Ledger) Lookup(table string, id []byte, created time.Time) (m Match) {
	t := l.Tables[table]
	if t == nil || !t.Recorded {
		m.Kind = Unverified
	}
	if t == nil {
		return m
	}
	for i := range t.Exclusions {
		e := &t.Exclusions[i]
		if in := e.Rows.Contains(id, created); in != source.NotMember {
			if found := (Match{e.Kind, in == source.Member, e.Accepted}); found.strength() > m.strength() {
				m = found
			}
		}
	}
	return m
}

// strength orders matches by how firmly they say that a row is meant to stay unpublished.
func (m Match) strength() int {
	switch {
	case m.Kind == "":
		return 0
	case m.Kind == Unverified:
		return 1
	case m.Kind == Gap && !m.Accepted:
		return 2
	case !m.Listed:
		return 3
	case m.Kind == Skipped:
		return 5
	}
	return 4
}

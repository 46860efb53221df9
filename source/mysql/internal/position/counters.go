package position

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Counters has the tables whose AUTO_INCREMENT counter DDL may have set back, and that have had no row since.
type Counters map[sqltext.TableName]Counter

// Counter is what is known of the rows that follow such DDL.
type Counter struct {
	From uint64 // their lowest id, or 0 if that is unknown
	// RaisedTo is 0 unless an operator has skipped those rows. Their copies then have ids from RaisedTo on.
	RaisedTo uint64
}

// Encode returns "table:from:raisedTo" for each table, separated by commas.
func (c Counters) Encode() string {
	var entries []string
	for name, counter := range c {
		entries = append(entries, fmt.Sprintf("%s:%d:%d", encodeName(name), counter.From, counter.RaisedTo))
	}
	slices.Sort(entries)
	return strings.Join(entries, ",")
}

// ParseCounters returns the well-formed entries of a result of Counters.Encode.
func ParseCounters(text string) Counters {
	c := Counters{}
	for entry := range strings.SplitSeq(text, ",") {
		table, numbers, _ := strings.Cut(entry, ":")
		var counter Counter
		if _, err := fmt.Sscanf(numbers, "%d:%d", &counter.From, &counter.RaisedTo); err == nil {
			c[decodeName(table)] = counter
		}
	}
	return c
}

// CounterMayBeReset implements database.MySQL.
func CounterMayBeReset(at source.Position, t *source.Table) bool {
	p, _ := Parse(snapshot.KnownPosition(at)) // the zero Position has no tables
	_, listed := ParseCounters(p.Counters)[sqltext.TableName(t.TableName)]
	return listed
}

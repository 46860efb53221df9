package position

import (
	"slices"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Counters has the tables whose AUTO_INCREMENT counter DDL may have set back, and that have had no row since.
//
// A table's value is normally 0. Any other means that an operator has skipped its rows, up to the statement that sets
// its counter to that value.
type Counters map[sqltext.TableName]uint64

// Encode returns "table[:value]" for each table, separated by commas.
func (c Counters) Encode() string {
	var entries []string
	for name, raiseTo := range c {
		entry := encodeName(name)
		if raiseTo > 0 {
			entry += ":" + strconv.FormatUint(raiseTo, 10)
		}
		entries = append(entries, entry)
	}
	slices.Sort(entries)
	return strings.Join(entries, ",")
}

// ParseCounters returns the well-formed entries of a result of Counters.Encode.
func ParseCounters(text string) Counters {
	c := Counters{}
	for entry := range strings.SplitSeq(text, ",") {
		table, value, _ := strings.Cut(entry, ":")
		if name := decodeName(table); name.Name != "" {
			c[name], _ = strconv.ParseUint(value, 10, 64) // 0 if there is none
		}
	}
	return c
}

// AnySkipped reports whether the rows of some table are skipped.
func (c Counters) AnySkipped() bool {
	for _, raiseTo := range c {
		if raiseTo > 0 {
			return true
		}
	}
	return false
}

// CounterMayBeReset implements capability.Source.CounterMayBeReset.
func CounterMayBeReset(at source.Position, t *source.Table) bool {
	p, _ := Parse(snapshot.KnownPosition(at)) // the zero Position has no tables
	_, listed := ParseCounters(p.Counters)[sqltext.TableName{Schema: t.Schema, Name: t.Name}]
	return listed
}

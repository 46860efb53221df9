package position

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Counters has the tables whose AUTO_INCREMENT counter DDL may have set back, and that have had no row from it since.
// The value is the counter's if the DDL has set it, and otherwise 0.
type Counters map[sqltext.TableName]int64

// Encode returns "table:value:0" for each table, separated by commas. Release 0.9.0 requires the last field.
func (c Counters) Encode() string {
	var entries []string
	for name, setTo := range c {
		entries = append(entries, fmt.Sprintf("%s:%d:0", encodeName(name), setTo))
	}
	slices.Sort(entries)
	return strings.Join(entries, ",")
}

// ParseCounters returns the well-formed entries of a result of Counters.Encode.
func ParseCounters(text string) Counters {
	c := Counters{}
	for entry := range strings.SplitSeq(text, ",") {
		table, numbers, _ := strings.Cut(entry, ":")
		var setTo int64
		if _, err := fmt.Sscanf(numbers, "%d:", &setTo); err == nil {
			c[decodeName(table)] = setTo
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

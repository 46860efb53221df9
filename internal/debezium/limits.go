package debezium

import "github.com/outboxd/outboxd/internal/debezium/connectconfig"

// The limits of a translation, whose work grows with their product. docs/migrate/debezium.md lists them.
const (
	maxListedTables = 2000
	maxListEntries  = 200 // of any other list
)

// limits tracks the size of a translation.
type limits struct {
	listedTables int
	exceeded     error // the first limit that was passed
}

// exceeds reports whether n is above limit, in which case Convert fails.
func (l *limits) exceeds(n, limit int, what string) bool {
	if n > limit && l.exceeded == nil {
		l.exceeded = connectconfig.LimitError(what, limit)
	}
	return n > limit
}

// tooManyTables counts an entry of the table list that stands for n names.
func (l *limits) tooManyTables(n int) bool {
	l.listedTables += max(n, 1)
	return l.exceeds(l.listedTables, maxListedTables, "tables in "+TableListOption)
}

package snapshot

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// The usual names of a creation time column, best first, in lower case and without underscores.
var (
	// primaryNames take precedence over OUTBOXD_COLUMN_TIMESTAMP in a sort order, which must follow the commits
	// even if the records have a business time.
	primaryNames = []string{"createdat", "createdon", "created", "occurredat", "occurredon", "insertedat", "recordedat", "eventtime", "timestamp"}
	otherNames   = []string{
		"createdatutc", "createdonutc", "createdutc", "creationtime", "creationdate", "creationtimestamp", "createdtime", "createddate",
		"createtime", "createdate", "datecreated", "occurredatutc", "occurredonutc", "occuredon", "addedat", "added",
	}
	// relayNames are the creation time in MassTransit and Spring Modulith, but elsewhere a column that a relay sets.
	relayNames = []string{"senttime", "publicationdate"}
)

func foldName(name string) string { return strings.ReplaceAll(strings.ToLower(name), "_", "") }

// columnSet finds a table's creation time.
type columnSet []Column

// named returns the column of that type with the first of the folded names that has one.
func (s columnSet) named(of ColumnType, names ...string) (Column, bool) {
	for _, name := range names {
		if i := slices.IndexFunc(s, func(c Column) bool { return c.Type == of && foldName(c.Name) == name }); i >= 0 {
			return s[i], true
		}
	}
	return Column{}, false
}

func (s columnSet) exactly(of ColumnType, name string) (Column, bool) {
	if i := slices.IndexFunc(s, func(c Column) bool { return c.Type == of && c.Name == name }); i >= 0 {
		return s[i], true
	}
	return Column{}, false
}

// creationTime returns the configured column if it is a timestamp, or else a timestamp with a usual name, or else the
// configured column if it is a number.
func (s columnSet) creationTime(configured string) (Column, bool) {
	if c, ok := s.exactly(Timestamp, configured); ok {
		return c, true
	}
	if c, ok := s.named(Timestamp, slices.Concat(primaryNames, otherNames)...); ok {
		return c, true
	}
	_, completes := s.named(Timestamp, "completiondate") // then that is what the relay sets
	if c, ok := s.named(Timestamp, relayNames...); ok && (c.NotNull || completes) {
		return c, true
	}
	return s.exactly(Integer, configured)
}

// sortTimes returns the columns that sort rows by creation, or none. A second column breaks ties of the first.
func (s columnSet) sortTimes(configured string) []Column {
	primary, hasPrimary := s.named(Timestamp, primaryNames...)
	chosen, isChosen := s.exactly(Timestamp, configured)
	if !isChosen {
		chosen, isChosen = s.exactly(Integer, configured)
	}
	switch {
	case hasPrimary && isChosen && chosen.NotNull && chosen != primary:
		return []Column{primary, chosen}
	case hasPrimary:
		return []Column{primary}
	case isChosen:
		return []Column{chosen}
	}
	if c, ok := s.creationTime(""); ok {
		return []Column{c}
	}
	// A number sorts correctly whatever its unit, but "created" and "added" may be flags.
	if c, ok := s.named(Integer, "createdat", "createdon", "creationtime", "createdtime", "createtime", "occurredat", "occurredon", "timestamp"); ok {
		return []Column{c}
	}
	return nil
}

// CreationColumn returns the column that determines the age of t's rows, or "". configured is the column of
// OUTBOXD_COLUMN_TIMESTAMP. If unix is set, the column holds a Unix time; see UnixMicros.
func CreationColumn(t *source.Table, configured string) (name string, unix bool) {
	columns := make(columnSet, len(t.Columns))
	for i, c := range t.Columns {
		columns[i] = Column{Name: c.Name, NotNull: c.NotNull}
		switch {
		case strings.HasPrefix(c.Type, "timestamp"), strings.HasPrefix(c.Type, "datetime"):
			columns[i].Type = Timestamp
		case c.Kind == source.Number:
			columns[i].Type = Integer
		}
	}
	c, _ := columns.creationTime(configured)
	return c.Name, c.Type == Integer
}

// UnixMicros returns SQL that converts a Unix time to microseconds, which may have a fraction. As for a record's
// timestamp, the magnitude determines the unit. A value that is not positive, or is out of range, yields NULL.
func UnixMicros(column string) string {
	return fmt.Sprintf("CASE WHEN %[1]s <= 0 THEN NULL WHEN %[1]s < 1e11 THEN %[1]s * 1000000.0 WHEN %[1]s < 1e14 THEN %[1]s * 1000.0"+
		" WHEN %[1]s < 1e17 THEN %[1]s WHEN %[1]s < 1e19 THEN %[1]s / 1000.0 END", column)
}

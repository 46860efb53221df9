package snapshot

import (
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/source"
)

// columnSet finds a table's creation time.
type columnSet []Column

// named returns the column of that type with the first of the folded names that has one.
func (s columnSet) named(of ColumnType, names ...string) (Column, bool) {
	for _, name := range names {
		if i := slices.IndexFunc(s, func(c Column) bool { return c.Type == of && creation.Fold(c.Name) == name }); i >= 0 {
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

// usualTime returns the timestamp column that creation.Column finds by its name.
func (s columnSet) usualTime() (Column, bool) {
	var times source.Table
	for _, c := range s {
		if c.Type == Timestamp {
			times.Columns = append(times.Columns, source.Column{Name: c.Name, Type: "timestamp", NotNull: c.NotNull})
		}
	}
	name, _ := creation.Column(&times, "")
	return s.exactly(Timestamp, name)
}

// sortTimes returns the columns that sort rows by creation, or none. A second column breaks ties of the first.
func (s columnSet) sortTimes(configured string) []Column {
	primary, hasPrimary := s.named(Timestamp, creation.PrimaryNames...)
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
	if c, ok := s.usualTime(); ok {
		return []Column{c}
	}
	// A number sorts correctly whatever its unit, but "created" and "added" may be flags.
	if c, ok := s.named(Integer, "createdat", "createdon", "creationtime", "createdtime", "createtime", "occurredat", "occurredon", "timestamp"); ok {
		return []Column{c}
	}
	return nil
}

// UnixMicros returns SQL that converts a Unix time to microseconds, which may have a fraction. As for a record's
// timestamp, the magnitude determines the unit. A value that is not positive, or is out of range, yields NULL.
func UnixMicros(column string) string {
	return fmt.Sprintf("CASE WHEN %[1]s <= 0 THEN NULL WHEN %[1]s < 1e11 THEN %[1]s * 1000000.0 WHEN %[1]s < 1e14 THEN %[1]s * 1000.0"+
		" WHEN %[1]s < 1e17 THEN %[1]s WHEN %[1]s < 1e19 THEN %[1]s / 1000.0 END", column)
}

// NeedsNewest reports whether creation.Evidence.Newest is worth a query. Without time bounds, it only guards against
// a conversion from the server's zone that the rows contradict.
func NeedsNewest(e creation.Evidence, bounded bool) bool {
	_, offset := e.Now.In(e.Zones[0]).Zone()
	return bounded || offset != 0
}

// RecentTimes returns a FROM item whose column "created" has creation.Evidence.Newest as its maximum. If the table has
// an integer id, only the rows with the highest ids are read. The names must be quoted.
func RecentTimes(table, column, integerID string, now time.Time) string {
	query := fmt.Sprintf("SELECT %s AS created FROM %s WHERE %[1]s < '%[3]s'", column, table, now.UTC().Add(creation.Horizon).Format(time.DateTime))
	if integerID != "" {
		query += " ORDER BY " + integerID + " DESC LIMIT 1000"
	}
	return "(" + query + ") recent"
}

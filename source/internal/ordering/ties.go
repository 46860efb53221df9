package ordering

import (
	"fmt"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/clause"
)

// The limits of a TieSample.
const (
	tiedGroups = 1000
	probedRows = 20 // are read first, to find out how large the rows are
	tiedRows   = 10_000
	tiedBytes  = 64 << 20
)

// A TieSample examines the rows that are equal in Order.Times. Their order matters only if two of them belong to one
// aggregate. No column shows that, so some of them are read, and the router finds their keys.
type TieSample struct {
	Table       string // the name, for messages
	From, Where string // the table as a FROM item, and the snapshot's condition or ""
	// Read selects all of the table's columns with the given clauses, which begin with FROM.
	Read func(clauses string, visit func(*source.Row)) error
	// AggregateOf identifies a row's aggregate; see database.SnapshotConfig.Aggregates. It is nil if nothing does.
	AggregateOf func(*source.Row) string
}

// Check fails if two sampled rows of one aggregate tie in o. It warns if there may be such rows beyond the sample.
func (s TieSample) Check(o Order, log *zap.Logger) error {
	found, err := s.examine(o, probedRows)
	if err == nil && found.rows == probedRows && !found.shared && s.AggregateOf != nil {
		found, err = s.examine(o, max(probedRows, min(tiedRows, tiedBytes/(1+found.bytes/probedRows))))
	}
	switch {
	case err != nil:
		return err
	case found.shared:
		o.Unique = slices.Concat([]string{"record key"}, o.Times)
		return o.TieError(s.Table)
	case found.partial, found.rows > 0 && s.AggregateOf == nil:
		log.Warn("some existing rows have the same creation time; the snapshot sorts them by key, which may not be their commit order",
			zap.String("table", s.Table), zap.Strings("order", o.By),
			zap.String("fix", "If one aggregate can have such rows, set OUTBOXD_SNAPSHOT_ORDER_BY before the first start."))
	}
	return nil
}

// ties is what a sample has shown.
type ties struct {
	rows, bytes int
	shared      bool // two of the rows have the same times and aggregate
	partial     bool // the table may have more rows that tie
}

func (s TieSample) examine(o Order, limit int) (found ties, err error) {
	times, where := strings.Join(o.Times, ", "), clause.Where(s.Where)
	named := make([]string, len(o.Times)) // the columns of a derived table need distinct names
	for i, expression := range o.Times {
		named[i] = fmt.Sprintf("%s AS time%d", expression, i)
	}
	tied := fmt.Sprintf("(%s) IN (SELECT * FROM (SELECT %s FROM %s%s%s LIMIT %d) tied)",
		times, strings.Join(named, ", "), s.From, where, clause.Ties(o.Times), tiedGroups)
	if where == "" {
		where = " WHERE " + tied
	} else {
		where += " AND " + tied
	}

	groups := map[string]map[string]bool{} // the aggregates, by the rows' times
	err = s.Read(fmt.Sprintf("FROM %s%s LIMIT %d", s.From, where, limit), func(row *source.Row) {
		found.rows++
		var group strings.Builder
		for i, value := range row.Values {
			found.bytes += len(value.Data)
			if slices.ContainsFunc(o.timeColumns, func(c Column) bool { return c.Name == row.Table.Columns[i].Name }) {
				fmt.Fprintf(&group, "%q", value.Data)
			}
		}
		aggregates := groups[group.String()]
		if aggregates == nil {
			aggregates = map[string]bool{}
			groups[group.String()] = aggregates
		}
		if s.AggregateOf == nil {
			return
		}
		if aggregate := s.AggregateOf(row); aggregate != "" {
			found.shared = found.shared || aggregates[aggregate]
			aggregates[aggregate] = true
		}
	})
	found.partial = found.rows == limit || len(groups) == tiedGroups
	return found, err
}

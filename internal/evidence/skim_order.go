package evidence

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sortkey"
)

// SkimLimits keeps the next attempt of a recovery from skimming the rows that follow a missing one. The attempts share
// one, which begins empty. Its keys are the tables.
type SkimLimits map[string]skimLimit

// A skimLimit excludes the rows from a key on, and those from a creation time on.
type skimLimit struct{ key, created int64 }

func (l SkimLimits) of(table string) skimLimit {
	if limit, ok := l[table]; ok {
		return limit
	}
	return skimLimit{key: math.MaxInt64, created: math.MaxInt64}
}

func (l skimLimit) excludes(spot *tally.Spot) bool {
	return spot.Key >= l.key || spot.Traits.Created >= l.created
}

// skimOnlyBefore lowers the SkimLimits to a missing row.
func (r *Recovery) skimOnlyBefore(row Row) {
	limits, sortKey := r.Rules.SkimLimits, r.Rules.SortKey(row.Table)
	limit := limits.of(row.Table)
	byTime := sortKey.ByCreation || sortKey.Basis == sortkey.Time || sortKey.Basis == sortkey.TransactionStart
	if !byTime {
		limit.key = min(limit.key, r.skimming[row.Table].LocateBy(row.ID, row.Traits).Key)
	}
	if byTime || (sortKey.Basis == sortkey.AssignedID && row.Traits.Created != 0) {
		limit.created = min(limit.created, row.Traits.Created)
	}
	limits[row.Table] = limit
	r.skimmedTooFar = true
}

// skimmedOrder has the highest value among a table's skimmed rows, for each column by which the table may be sorted. The
// source chooses among those only afterwards.
type skimmedOrder struct {
	columns []skimmedColumn
	created string // the name of the creation time column
	// unsafeUpTo is the rank of the last listed row that a skimmed one may follow, or -1.
	unsafeUpTo int64
}

type skimmedColumn struct {
	source.Column
	index   int
	highest []byte
}

func newSkimmedOrder(table *source.Table, counted Columns, orderBy string) skimmedOrder {
	order := skimmedOrder{created: counted.Created, unsafeUpTo: -1}
	hasNumericID := table.Columns[table.Column(counted.ID)].Kind == source.Number
	for i, column := range table.Columns {
		mayBeKey := column.Kind == source.Number && (column.Name == counted.ID || !hasNumericID)
		if mayBeKey || column.Name == counted.Created || column.Name == leadingColumn(orderBy) {
			order.columns = append(order.columns, skimmedColumn{Column: column, index: i})
		}
	}
	return order
}

// leadingColumn returns the first expression of OUTBOXD_SNAPSHOT_ORDER_BY, without quotes.
func leadingColumn(orderBy string) string {
	first, _, _ := strings.Cut(orderBy, ",")
	return strings.Trim(first, " `\"")
}

// canSkim reports whether a recovery can tell that a missing row follows the skimmed rows of a table. It cannot if the
// table is sorted by an expression.
func (r *RecoveryRules) canSkim(table *source.Table) bool {
	return r.OrderBy == "" || table.Column(leadingColumn(r.OrderBy)) >= 0
}

// MayFollowSkimmed reports whether new rows are likely to sort after the old ones, without which skimming is in vain. An
// aggregate's version does not do that. id is the table's id column.
func (r *RecoveryRules) MayFollowSkimmed(table *source.Table, id string) bool {
	key := r.SortKey(table.String())
	return r.canSkim(table) && (key.Basis != sortkey.Custom || key.ByCreation || leadingColumn(r.OrderBy) == id)
}

func (o *skimmedOrder) has(column int) bool {
	return slices.ContainsFunc(o.columns, func(c skimmedColumn) bool { return c.index == column })
}

func (o *skimmedOrder) add(listed *database.Listed) {
	for i := range o.columns {
		if c := &o.columns[i]; c.isExceededBy(listed) {
			c.highest = append(c.highest[:0], listed.Values[c.index].Data...)
		}
	}
}

// isExceededBy reports whether a row's value is higher than any so far. The text of a time sorts like the time.
func (c *skimmedColumn) isExceededBy(listed *database.Listed) bool {
	value := listed.Values[c.index].Data
	if c.Kind != source.Number || len(value) == 0 || len(c.highest) == 0 {
		return bytes.Compare(value, c.highest) > 0
	}
	if !isNatural(value) || !isNatural(c.highest) {
		a, _ := strconv.ParseFloat(string(value), 64)
		b, _ := strconv.ParseFloat(string(c.highest), 64)
		return a > b
	}
	return cmp.Or(cmp.Compare(len(value), len(c.highest)), bytes.Compare(value, c.highest)) > 0
}

func isNatural(number []byte) bool { return number[0] != '-' && bytes.IndexByte(number, '.') < 0 }

// isFollowedBy reports whether a row has a higher value in the named column than every skimmed row.
func (o *skimmedOrder) isFollowedBy(listed *database.Listed, column string) bool {
	i := slices.IndexFunc(o.columns, func(c skimmedColumn) bool { return c.Name == column })
	return i >= 0 && o.columns[i].isExceededBy(listed)
}

// mayPrecedeSkimmed reports whether a skimmed row could sort after a listed one.
func (r *Recovery) mayPrecedeSkimmed(s *tableSkim, row Row, listed *database.Listed) bool {
	sortKey := r.Rules.SortKey(row.Table)
	column, _ := strconv.Unquote(sortKey.Name)
	switch {
	case row.Traits.Committed != 0:
		return row.Traits.Committed < s.LastCommit().UnixMicro()
	case sortKey.Basis == sortkey.None: // no row sorts after another
		return false
	case sortKey.Basis == sortkey.Custom:
		column = leadingColumn(r.Rules.OrderBy)
	case sortKey.Basis == sortkey.AssignedID && s.order.created != "": // the skimmed rows may show that the ids are pooled
		return !s.order.isFollowedBy(listed, column) || !s.order.isFollowedBy(listed, s.order.created)
	}
	return !s.order.isFollowedBy(listed, column)
}

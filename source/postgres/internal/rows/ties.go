package rows

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

const (
	// nearbyRows is how many rows before and after a creation time count as written at about that time.
	nearbyRows = 1000
	// maxSpannedRows is how many rows that are not selected may lie between the tied ones, if those are to be sorted.
	maxSpannedRows = 100_000
)

// ties describes the selected rows that are equal in all the expressions which could order them.
type ties struct {
	by      []string // those expressions
	created string   // the one that is the creation time, or ""
	// tiedRows is a WHERE clause for the rows of the table, selected or not, that have the creation time of a tie.
	tiedRows string
	// related is a condition for the rows among which to look for other rows of their transactions.
	related string
}

// findTies returns nil if no rows in l.where are equal in all the expressions of by. times are those of them that are
// creation times.
func (l *tableList) findTies(ctx context.Context, h headers, by, times []string) (*ties, error) {
	t := &ties{by: by, related: "true"}
	if len(by) == 0 {
		return t, nil
	}
	groups := " FROM " + l.from + l.where + clause.Ties(by)
	if len(times) == 0 {
		anyTies, err := session.ReturnsRow(ctx, l.db, "SELECT"+groups+" LIMIT 1")
		if !anyTies {
			return nil, err
		}
		return t, err
	}

	t.created = times[0]
	isTied := fmt.Sprintf("%s IN (SELECT %[1]s%s)", t.created, groups)
	t.tiedRows = clause.Where(isTied)
	// An index serves only the column itself, not the expression that replaces its NULLs.
	i := slices.IndexFunc(l.info.Columns, func(c ordering.Column) bool { return c.Expr == t.created })
	column := pgsql.Quote(l.info.Columns[i].Name)
	row, err := l.firstRow(ctx, fmt.Sprintf(`
		SELECT min(created), max(created), sum(dated) = sum(size), sum(size)
		FROM (SELECT min(%[1]s) AS created, count(%[1]s) AS dated, count(*) AS size%[2]s) ties HAVING count(*) > 0`,
		column, groups))
	if err != nil || row == nil {
		return nil, err
	}
	if allDated := row[2] == "t"; l.where == "" || !allDated {
		return t, nil
	}

	span := timeSpan{from: l.from, column: column, first: pgsql.Literal(row[0]), last: pgsql.Literal(row[1])}
	t.tiedRows = clause.Where(span.condition() + " AND " + isTied)
	scattered, err := session.ReturnsRow(ctx, l.db,
		fmt.Sprintf("SELECT FROM %s WHERE %s OFFSET %s + %d LIMIT 1", l.from, span.condition(), row[3], maxSpannedRows))
	if err != nil || scattered {
		return t, err
	}
	t.related, err = l.relatedRows(ctx, h, span, t.created, groups)
	return t, err
}

// timeSpan is a range of a table's creation times. first and last are literals.
type timeSpan struct{ from, column, first, last string }

func (s timeSpan) condition() string {
	return fmt.Sprintf("%s BETWEEN %s AND %s", s.column, s.first, s.last)
}

// relatedRows returns ties.related for the ties in span. groups is their query, without its SELECT list.
//
// A transaction that has also written rows of other times may be a copy or an update. A restore shows in the rows
// nearby. But a transaction that copied or updated a few scattered rows does not, so the whole table is searched if
// the tied rows were written later than those around them. For the newest rows that cannot be told, which matters only
// if the statistics may lack an update.
func (l *tableList) relatedRows(ctx context.Context, h headers, span timeSpan, created, groups string) (string, error) {
	const wholeTable = "true"
	bounds, err := l.firstRow(ctx, fmt.Sprintf(`SELECT
		(SELECT coalesce(min(%[2]s), %[3]s) FROM (SELECT %[2]s FROM %[1]s WHERE %[2]s < %[3]s ORDER BY 1 DESC LIMIT %[5]d) earlier),
		(SELECT coalesce(max(%[2]s), %[4]s) FROM (SELECT %[2]s FROM %[1]s WHERE %[2]s > %[4]s ORDER BY 1 LIMIT %[5]d) later)`,
		span.from, span.column, span.first, span.last, nearbyRows))
	if err != nil {
		return "", err
	}
	span.last = pgsql.Literal(bounds[1])

	row, err := l.firstRow(ctx, fmt.Sprintf(`
		SELECT bool_or(late), bool_or(late IS NULL)
		FROM (SELECT %[1]s AS created, age(xmin) < lead(age(xmin), %[2]d) OVER (ORDER BY %[3]s) AS late FROM %[4]s WHERE %[5]s) spanned
		WHERE created IN (SELECT %[1]s%[6]s)`,
		created, nearbyRows, span.column, span.from, span.condition(), groups))
	if err != nil {
		return "", err
	}
	anyLate, anyNewest := row[0] == "t", row[1] == "t"
	if anyLate {
		return wholeTable, nil
	}
	if anyNewest {
		wereReset, err := l.statisticsWereReset(ctx, h)
		if err != nil || wereReset {
			return wholeTable, err
		}
	}
	span.first = pgsql.Literal(bounds[0])
	return span.condition(), nil
}

package maintain

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/source/database"
)

// UndatedCount builds the query of a database.MaintainedTable for any database, and interprets its result. Each query
// returns one row, with the numbers of undated and of examined rows.
type UndatedCount struct {
	Column    string // of the creation time, unquoted
	Condition string // holds for the undated rows
	Examine   int    // the most rows to read
}

// Among returns the query for the first rows of from, which may end in a WHERE clause that an index serves.
func (c UndatedCount) Among(from string) string {
	return countUndated(fmt.Sprintf("SELECT %s AS outboxd_undated FROM %s LIMIT %d", c.Condition, from, c.Examine))
}

// AtEnds returns the query for the first and the last rows in the order of a key, whose names are quoted. If the key
// follows the rows' age, purging leaves the undated ones at the beginning, and new ones arrive at the end. If it is
// random, so is the sample.
func (c UndatedCount) AtEnds(from string, key []string) string {
	columns := strings.Join(key, ", ")
	end := func(order string) string {
		return fmt.Sprintf("(SELECT %s, %s AS outboxd_undated FROM %s ORDER BY %s LIMIT %d)", columns, c.Condition, from, order, c.Examine/2)
	}
	return countUndated(end(columns) + " UNION " + end(strings.Join(key, " DESC, ")+" DESC"))
}

func countUndated(examined string) string {
	return "SELECT count(CASE WHEN outboxd_undated THEN 1 END), count(*) FROM (" + examined + ") examined"
}

// Result interprets the row of a query.
func (c UndatedCount) Result(row [][]byte) database.Undated {
	undated, _ := strconv.ParseInt(string(row[0]), 10, 64)
	examined, _ := strconv.Atoi(string(row[1]))
	return database.Undated{Column: c.Column, Rows: undated, Exact: examined < c.Examine}
}

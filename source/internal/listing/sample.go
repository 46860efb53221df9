package listing

import (
	"strings"

	"github.com/outboxd/outboxd/source"
)

// sampledTenants limits a sample, because there may be thousands of tenants.
const sampledTenants = 3

// Sample implements source.Sampler. The first named tables are those that OUTBOXD_TABLES names, and the tenants follow.
// newest returns a table's newest row, which has no values if the table is empty. After an error, the rows that were
// found before it are returned too.
func Sample[Name any](tables []Name, named int, newest func(Name) (source.Row, error)) (rows []source.Row, _ error) {
	for _, t := range tables {
		if len(rows) == named+sampledTenants {
			break
		}
		row, err := newest(t)
		if err != nil {
			return rows, err
		}
		if row.Values != nil {
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// LastRowQuery returns a query for the row with the greatest key, or for any row if key is empty. The names must be
// quoted.
func LastRowQuery(columns []string, table string, key []string) string {
	query := "SELECT " + strings.Join(columns, ", ") + " FROM " + table
	if len(key) > 0 {
		query += " ORDER BY " + strings.Join(key, " DESC, ") + " DESC"
	}
	return query + " LIMIT 1"
}

package stream

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// leaseLocks names the locks of a lease, in the order in which they are taken. Lock names are server-wide, so each
// includes the connector's name. Two versions exclude each other only if they spell the names alike.
//
// Two instances with one name are the same connector if their URLs name the same database. So are two that have a table
// in common, as with OUTBOXD_TABLES=shop.outbox and URLs that name different databases: if both were active, they would
// overwrite each other's checkpoint. Any others are different connectors, and may run side by side.
//
// So there is a lock for each table in the first table's database, and one for the URL's database. That comes last, so
// a standby for the same tables never has it, even briefly.
type leaseLocks []string

// newLeaseLocks returns the locks of a connector. tables are the entries of OUTBOXD_TABLES, each with its database.
func newLeaseLocks(connector, urlDatabase string, tables []sqltext.TableName) (locks leaseLocks) {
	lock := func(kind, name string) string { // hashed, because MySQL allows only 64 characters
		sum := sha256.Sum256([]byte(connector + " " + name))
		return fmt.Sprintf("outboxd/%s/%x", kind, sum[:16])
	}
	for _, t := range tables { // a pattern counts as one table
		if t.Schema == tables[0].Schema {
			locks = append(locks, lock("table", strings.ToLower(t.Schema+"."+t.Name)))
		}
	}
	slices.Sort(locks) // instances that list their tables in different orders cannot hold each other up
	return append(slices.Compact(locks), lock("database", urlDatabase))
}

// holder returns the id of a connection that holds the lease on q's server, or "".
func (l leaseLocks) holder(ctx context.Context, q *client.Session) (string, error) {
	for _, name := range l {
		if id, err := q.QueryValue(ctx, "SELECT IS_USED_LOCK(?)", name); id != "" || err != nil {
			return id, err
		}
	}
	return "", nil
}

// selectForEach returns a query with a column for each lock. call is a format for the lock's quoted name.
func selectForEach(call string, locks []string) string {
	columns := make([]string, len(locks))
	for i, name := range locks {
		columns[i] = fmt.Sprintf(call, sqltext.QuoteString([]byte(name)))
	}
	return "SELECT " + strings.Join(columns, ", ")
}

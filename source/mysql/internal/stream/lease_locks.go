package stream

import (
	"context"
	"crypto/sha256"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// leaseLocks names the locks of a lease. Lock names are server-wide, so each includes the connector's name.
//
// Two instances with one name are the same connector if their URLs name the same database. So are two that have a table
// in common, as with OUTBOXD_TABLES=shop.outbox and URLs that name different databases: if both were active, they would
// overwrite each other's checkpoint. Any others are different connectors, and may run side by side.
//
// The releases up to 0.4.0 lock only databases: all lock the URL's, and 0.4.0 also the first table's. An instance takes
// those locks too, so that it excludes them during an upgrade or a rollback. But another connector may have the same
// ones. A lease's session therefore also holds a sessionMark, which those releases lack.
type leaseLocks struct {
	// identity has a lock for each table in the first table's database, and one for the URL's database. That comes
	// last, so a standby for the same tables never has it, even briefly.
	identity []string
	// legacyURL is the releases' lock for the URL's database. The lease always includes it.
	legacyURL string
	// legacyTables is their lock for the first table's database, or "" if that is the URL's. The lease does without it
	// if another connector needs it.
	legacyTables string
	// rival is the identity lock of a connector whose legacyURL is this one's legacyTables.
	rival string
}

// newLeaseLocks returns the locks of a connector. tables are the entries of OUTBOXD_TABLES, each with its database.
func newLeaseLocks(connector, urlDatabase string, tables []sqltext.TableName) leaseLocks {
	identity := func(kind, name string) string { // hashed, because MySQL allows only 64 characters
		sum := sha256.Sum256([]byte(connector + " " + name))
		return fmt.Sprintf("outboxd/%s/%x", kind, sum[:16])
	}
	legacy := func(database string) string {
		hash := fnv.New32a()
		hash.Write([]byte(database))
		return fmt.Sprintf("outboxd:%s:%08x", connector, hash.Sum32())
	}

	tableDatabase := tables[0].Schema
	locks := leaseLocks{legacyURL: legacy(urlDatabase)}
	for _, t := range tables { // a pattern counts as one table
		if t.Schema == tableDatabase {
			locks.identity = append(locks.identity, identity("table", strings.ToLower(tableDatabase+"."+t.Name)))
		}
	}
	slices.Sort(locks.identity) // instances that list their tables in different orders cannot hold each other up
	locks.identity = append(slices.Compact(locks.identity), identity("database", urlDatabase))
	if tableDatabase != urlDatabase {
		locks.legacyTables = legacy(tableDatabase)
		locks.rival = identity("database", tableDatabase)
	}
	return locks
}

// all returns the locks in the order in which they are taken.
func (l leaseLocks) all() []string {
	names := append(slices.Clone(l.identity), l.legacyURL)
	if l.legacyTables != "" {
		names = append(names, l.legacyTables)
	}
	return names
}

// sessionMark, followed by a connection's id, is the name of a lock that only this connection takes.
const sessionMark = "outboxd/session/"

// holder returns the id of a connection that holds the lease on q's server, or "".
func (l leaseLocks) holder(ctx context.Context, q *client.Session) (string, error) {
	for _, name := range l.all() {
		id, otherConnector, err := l.holderOf(ctx, q, name)
		if err != nil {
			return "", err
		}
		if id != "" && !otherConnector {
			return id, nil
		}
	}
	return "", nil
}

// holderOf returns the id of the connection that holds one lock, or "". The caller has found that no other connection
// holds an identity lock that precedes it. A marked holder of a legacy lock is then another connector.
func (l leaseLocks) holderOf(ctx context.Context, q *client.Session, name string) (id string, otherConnector bool, err error) {
	id, err = q.QueryValue(ctx, "SELECT IS_USED_LOCK(?)", name)
	if err != nil || id == "" || slices.Contains(l.identity, name) {
		return id, false, err
	}
	marked, err := q.QueryValue(ctx, "SELECT IS_USED_LOCK(?)", sessionMark+id)
	return id, marked != "", err
}

// selectForEach returns a query with a column for each lock. call is a format for the lock's quoted name.
func selectForEach(call string, locks []string) string {
	columns := make([]string, len(locks))
	for i, name := range locks {
		columns[i] = fmt.Sprintf(call, sqltext.QuoteString([]byte(name)))
	}
	return "SELECT " + strings.Join(columns, ", ")
}

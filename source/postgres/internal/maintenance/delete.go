package maintenance

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// deleter implements source.Deleter.
type deleter struct {
	*maintained
	archive *archive // nil if rows are not archived
}

// Deleter implements source.MaintainedTable.
func (t *maintained) Deleter(ctx context.Context, archiveName string) (source.Deleter, error) {
	if err := t.requireID(); err != nil {
		return nil, err
	}
	d := &deleter{maintained: t}
	if archiveName != "" {
		var err error
		d.archive, err = t.openArchive(ctx, archiveName)
		if err != nil {
			return nil, err
		}
	}
	// EXPLAIN checks the privileges and the replica identity, and fires no trigger. The condition reads a system
	// column, as the real one does.
	if _, err := t.query(ctx, "EXPLAIN "+d.statement("xmin IS NOT NULL")); err != nil {
		return nil, d.explainDelete(err)
	}
	return d, nil
}

// statement returns a query that deletes the rows that satisfy where and archives them. Its result is the number of
// deleted rows and the number that the archive accepted, which are the same if there is no archive.
func (d *deleter) statement(where string) string {
	remove := fmt.Sprintf("DELETE FROM %s WHERE %s", d.fromItem(), where)
	if d.archive == nil {
		return "WITH deleted AS (" + remove + " RETURNING 1) SELECT count(*), count(*) FROM deleted"
	}
	return fmt.Sprintf(`WITH deleted AS (%s RETURNING %s),
		archived AS (INSERT INTO %s (%[2]s) OVERRIDING SYSTEM VALUE SELECT %[2]s FROM deleted RETURNING 1)
		SELECT (SELECT count(*) FROM deleted), (SELECT count(*) FROM archived)`,
		remove, d.archive.columns, d.archive.name)
}

// notLocked skips a row that a running transaction has locked or changed. SKIP LOCKED would need the UPDATE privilege.
// A lock that several transactions share is not recognized, and ends in the lock timeout.
const notLocked = `(xmax = '0' OR xmax NOT IN (SELECT transactionid FROM pg_locks WHERE locktype = 'transactionid'))`

// Delete implements source.Deleter.
func (d *deleter) Delete(ctx context.Context, rows []source.Candidate) (deleted int, err error) {
	if len(rows) == 0 {
		return 0, nil
	}
	where, err := d.unchangedCondition(rows)
	if err != nil {
		return 0, err
	}

	err = d.inTransaction(ctx, func() error {
		// The statement runs in the application's time zone, and its result is one row.
		counts, err := d.query(ctx, d.useDefaultZone(), d.statement(where+" AND "+notLocked))
		if err != nil {
			return err
		}
		deleted = int(parseUint32(counts[0][0]))
		archived := int(parseUint32(counts[0][1]))
		if deleted != archived {
			const problem = "has a trigger that discards or redirects rows"
			return maintain.ArchiveError(d.archive.name.String(), problem, maintain.FixOtherArchive, nil)
		}
		return nil
	})
	if err != nil {
		return 0, d.explainDelete(err)
	}
	return deleted, nil
}

// unchangedCondition returns the condition for those of rows that are still as they were listed.
//
// A row's Key is "tableoid ctid xmin": its location, and the transaction that wrote it. The fingerprint of its id must
// match too, because rewriting a table reassigns the locations.
func (t *maintained) unchangedCondition(rows []source.Candidate) (string, error) {
	const keyParts = colID // a Key consists of the columns that a scan selects before colID
	tids := make([]string, len(rows))
	identities := make([]string, len(rows))
	for i, row := range rows {
		parts := strings.Fields(row.Key)
		if len(parts) != keyParts {
			return "", fmt.Errorf("a row of %s was not listed by this source", t.name)
		}
		tids[i] = parts[colTID]
		identities[i] = row.Key + " " + strconv.FormatInt(int64(row.Fingerprint), 10)
	}

	// The first term fetches the rows by location. IS TRUE makes the subquery a hash lookup for each row, instead of a
	// join whose plan depends on estimates.
	const condition = "ctid = ANY (%s) AND (concat_ws(' ', tableoid, ctid, xmin, %s) IN (SELECT unnest(%s::text[]))) IS TRUE"
	return fmt.Sprintf(condition, table.ArrayLiteral(tids), t.fingerprint(), table.ArrayLiteral(identities)), nil
}

func (d *deleter) explainDelete(err error) error {
	if d.archive == nil {
		return d.explainWrite(err, "purge", d.Grants())
	}
	if inClass(err, "23505", "23502", "23514") { // unique, NOT NULL, and check or partition constraint
		const fix = "remove the conflicting row or the constraint from the archive table, then run the command again"
		return maintain.ArchiveError(d.archive.name.String(), "rejects a row of "+d.name.String(), fix, err)
	}
	return d.explainWrite(err, "purge", append(d.Grants(), d.archive.grants...))
}

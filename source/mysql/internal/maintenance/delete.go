package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// deleter implements database.Deleter.
type deleter struct {
	*maintained
	archive *archive // nil if rows are not archived
	grants  []string // the GRANT statements to suggest if a privilege is missing
}

func (t *maintained) Deleter(ctx context.Context, archiveName string) (database.Deleter, error) {
	if err := t.requireKey(); err != nil {
		return nil, err
	}
	t.findHidden(ctx)
	d := &deleter{maintained: t, grants: t.Grants()}
	// EXPLAIN checks the privileges.
	if err := t.exec(ctx, "EXPLAIN "+d.lockSQL("FALSE"), "EXPLAIN "+d.deleteSQL("FALSE")); err != nil {
		return nil, t.explain(err, "purge", d.grants)
	}
	if archiveName != "" {
		var err error
		d.archive, err = t.openArchive(ctx, archiveName)
		if err != nil {
			return nil, err
		}
		d.grants = append(d.grants, d.archive.grant)
	}
	return d, nil
}

func (d *deleter) Delete(ctx context.Context, rows []database.Candidate) (deleted int, err error) {
	if len(rows) == 0 {
		return 0, nil
	}
	err = d.inTransaction(ctx, func() error {
		for chunk := range slices.Chunk(rows, maxKeys) {
			n, err := d.deleteChunk(ctx, chunk)
			if err != nil {
				return err
			}
			deleted += n
		}
		return nil
	})
	if err != nil {
		return 0, d.explain(err, "purge", d.grants)
	}
	return deleted, nil
}

// deleteChunk locks the rows, and then archives and deletes them. It leaves out those that it could not lock, and those
// that were replaced since they were listed.
func (d *deleter) deleteChunk(ctx context.Context, rows []database.Candidate) (deleted int, err error) {
	keys := make([]string, len(rows))
	fingerprints := make(map[string]uint64, len(rows))
	for i, row := range rows {
		keys[i] = row.Key
		fingerprints[row.Key] = row.Fingerprint
	}
	locked, err := d.query(ctx, d.lockSQL(d.keyIn(keys)))
	if err != nil {
		return 0, err
	}

	// Since a row was listed, the application may have deleted it and inserted another with the same key. That one
	// may not have been delivered, and its fingerprint gives it away.
	var unchanged []string
	columns := d.columnsNamed(d.key.Columns)
	for _, row := range locked {
		key := literals(columns, row[1:])
		if listed, ok := fingerprints[key]; ok && listed == parseUint(row[0]) {
			unchanged = append(unchanged, key)
		}
	}
	if len(unchanged) == 0 {
		return 0, nil
	}

	where := d.keyIn(unchanged)
	if d.archive != nil {
		if err := d.archive.copy(ctx, where, len(unchanged)); err != nil {
			return 0, err
		}
	}
	if err := d.exec(ctx, d.deleteSQL(where)); err != nil {
		return 0, err
	}
	return len(unchanged), nil
}

// lockSQL returns the query that locks rows, and selects the fingerprint and the key of each.
func (d *deleter) lockSQL(where string) string {
	return fmt.Sprintf("SELECT %s, %s FROM %s WHERE %s%s",
		d.fingerprint(), table.NameList(d.key.Columns), d.withIndex(d.key), where, d.forUpdate)
}

// deleteSQL returns the statement that deletes rows. It must look each one up by its key, because a scan would wait for
// the application's uncommitted rows. An optimizer hint ensures that on MySQL, and the session's sql_safe_updates does
// on MariaDB. FORCE INDEX is no alternative: only the multi-table DELETE accepts it, and that may scan the whole index.
func (d *deleter) deleteSQL(where string) string {
	tableAndIndex := sqltext.QuoteName(d.name.Name) + " " + sqltext.QuoteName(d.key.Name)
	hint := ""
	if !d.server.MariaDB && !strings.Contains(tableAndIndex, "*/") { // a hint is a comment, which such a name would end
		hint = "/*+ INDEX(" + tableAndIndex + ") */ "
	}
	return fmt.Sprintf("DELETE %sFROM %s WHERE %s%s", hint, d.name, where, noLimit)
}

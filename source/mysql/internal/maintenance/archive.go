package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// archive is a table that receives the deleted rows of one outbox table.
type archive struct {
	outbox  *maintained
	name    sqltext.TableName
	columns string // quoted, and separated by commas
	grant   string
}

// openArchive validates an archive table. A name without a database is in the outbox table's.
func (t *maintained) openArchive(ctx context.Context, written string) (*archive, error) {
	schema, name, err := maintain.MySQL.ParseTableName(written)
	if err != nil {
		return nil, err
	}
	a := &archive{outbox: t, name: sqltext.TableName{Schema: cmp.Or(schema, t.name.Schema), Name: name}}
	a.grant = t.grant("INSERT", a.name)
	for _, outbox := range t.tables {
		if t.server.BinlogName(outbox.name) == t.server.BinlogName(a.name) {
			return nil, maintain.ArchiveError(a.name.String(), "is an outbox table", maintain.FixOtherArchive, nil)
		}
	}
	if err := a.requireInnoDB(ctx); err != nil {
		return nil, err
	}
	a.columns, err = a.archivedColumns(ctx)
	if err != nil {
		return nil, err
	}
	return a, t.explain(t.exec(ctx, "EXPLAIN "+a.insert("FALSE")), "archive the rows of", append(t.Grants(), a.grant))
}

// requireInnoDB checks that a row moves atomically.
func (a *archive) requireInnoDB(ctx context.Context) error {
	for _, name := range []sqltext.TableName{a.outbox.name, a.name} {
		switch engine, err := a.outbox.q.TableProperty(ctx, name, "COALESCE(ENGINE, 'VIEW')"); {
		case err != nil:
			return fmt.Errorf("inspect table %s: %w", name, err)
		case engine == "":
			return maintain.ArchiveError(a.name.String(), "does not exist, or the user has no privilege on it",
				fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s LIKE %s; %s", a.name, a.outbox.name, a.grant), nil)
		case engine == "VIEW":
			return maintain.ArchiveError(a.name.String(), "is a view", maintain.FixOtherArchive, nil)
		case engine != "InnoDB":
			return maintain.ArchiveError(a.name.String(), fmt.Sprintf("cannot be filled atomically, because %s uses the %s engine", name, engine),
				fmt.Sprintf("ALTER TABLE %s ENGINE = InnoDB;", name), nil)
		}
	}
	return nil
}

// archivedColumns rejects the differences in type that strict mode lets pass although they round a value.
func (a *archive) archivedColumns(ctx context.Context) (string, error) {
	targets, err := readColumns(ctx, a.outbox.q, a.name)
	if err != nil {
		return "", err
	}
	var list, unusable, fixes []string
	for _, c := range a.outbox.columns {
		switch target := findColumn(targets, c.Name); {
		case c.generated && (target.Name == "" || target.generated):
		case target.Name == "":
			unusable, fixes = append(unusable, c.Name), append(fixes, "ADD COLUMN "+c.quoted()+" "+c.ColumnType)
		case target.Fraction < c.Fraction, target.Scale < c.Scale, c.IsTimestamp() && target.DataType == "date":
			unusable, fixes = append(unusable, c.Name), append(fixes, "MODIFY COLUMN "+c.quoted()+" "+c.ColumnType)
		default:
			list = append(list, c.Name)
		}
	}
	if len(fixes) > 0 {
		return "", maintain.ArchiveError(a.name.String(), fmt.Sprintf("lacks columns of %s, or has them with less precision: %s", a.outbox.name, table.NameList(unusable)),
			fmt.Sprintf("ALTER TABLE %s %s;", a.name, strings.Join(fixes, ", ")), nil)
	}
	return table.NameList(list), nil
}

func (a *archive) insert(where string) string {
	return fmt.Sprintf("INSERT INTO %s (%s) SELECT %[2]s FROM %s WHERE %s", a.name, a.columns, a.outbox.through(a.outbox.key), where)
}

// copy inserts the outbox rows that match where. There must be want of them.
func (a *archive) copy(ctx context.Context, where string, want int) error {
	r, err := a.outbox.q.Query(ctx, a.insert(where))
	problem := "rejects a row of " + a.outbox.name.String()
	var rejection *mysql.MyError
	code := client.ErrorCode(err)
	isTruncation := code == mysql.ER_TRUNCATED_WRONG_VALUE_FOR_FIELD || code == mysql.WARN_DATA_TRUNCATED
	switch {
	case err == nil && r.AffectedRows == uint64(want):
		return nil
	case err == nil:
		return fmt.Errorf("%d rows instead of %d were copied to %s", r.AffectedRows, want, a.name)
	case code == mysql.ER_DUP_ENTRY, code == mysql.ER_NO_DEFAULT_FOR_FIELD, code == mysql.ER_NO_PARTITION_FOR_GIVEN_VALUE:
		return maintain.ArchiveError(a.name.String(), problem, "remove the conflicting row or the constraint from the archive table, then run the command again", err)
	case errors.As(err, &rejection) && (isTruncation || strings.HasPrefix(rejection.State, "22")):
		// The server's message may quote the payload.
		return maintain.ArchiveError(a.name.String(), fmt.Sprintf("%s (error %d)", problem, code), "give its columns the types of the outbox table's, then run the command again", nil)
	}
	return err
}

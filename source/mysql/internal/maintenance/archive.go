package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// archive is a table that receives the deleted rows of one outbox table.
type archive struct {
	outbox  *maintained
	name    sqltext.TableName
	columns string // quoted, and separated by commas
	grant   string // the statement that allows inserting into it
}

// openArchive validates an archive table, given its name as the operator wrote it. A name without a database refers to
// the database of the outbox table.
func (t *maintained) openArchive(ctx context.Context, written string) (*archive, error) {
	schema, name, err := maintain.MySQL.ParseTableName(written)
	if err != nil {
		return nil, err
	}
	a := &archive{outbox: t, name: sqltext.TableName{Schema: cmp.Or(schema, t.name.Schema), Name: name}}
	a.grant = t.grant("INSERT", a.name)
	for _, outbox := range t.tables {
		if t.server.BinlogName(outbox.name) == t.server.BinlogName(a.name) {
			return nil, maintain.UnusableArchiveError(a.name.String(), "is an outbox table", nil, maintain.OtherArchive)
		}
	}
	if err := a.requireInnoDB(ctx); err != nil {
		return nil, err
	}
	a.columns, err = a.archivedColumns(ctx)
	if err != nil {
		return nil, err
	}
	// EXPLAIN checks the privileges.
	if err := t.exec(ctx, "EXPLAIN "+a.insertSQL("FALSE")); err != nil {
		grants := []string{t.grant("SELECT, DELETE", t.name), a.grant} // it copies every column
		return nil, t.explain(err, "archive the rows of", grants)
	}
	return a, nil
}

// requireInnoDB checks that both tables exist and are transactional, so that a row moves atomically.
func (a *archive) requireInnoDB(ctx context.Context) error {
	for _, name := range []sqltext.TableName{a.outbox.name, a.name} {
		engine, err := a.outbox.q.TableProperty(ctx, name, "COALESCE(ENGINE, 'VIEW')")
		if err != nil {
			return fmt.Errorf("inspect table %s: %w", name, err)
		}
		switch {
		case engine == "" && name == a.outbox.name:
			return fault.Config(fault.CodeTableMissing, "Create the table, or correct OUTBOXD_TABLES.", nil, "table %s does not exist", name)
		case engine == "": // no such table is visible
			return maintain.UnusableArchiveError(a.name.String(), "does not exist, or the user has no privilege on it", nil,
				fault.SQL("", fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s LIKE %s", a.name, a.outbox.name), a.grant))
		case engine == "VIEW":
			return maintain.UnusableArchiveError(a.name.String(), "is a view", nil, maintain.OtherArchive)
		case engine != "InnoDB":
			return maintain.UnusableArchiveError(a.name.String(),
				fmt.Sprintf("cannot be filled atomically, because %s uses the %s engine", name, engine), nil,
				fault.SQL("", fmt.Sprintf("ALTER TABLE %s ENGINE = InnoDB", name)))
		}
	}
	return nil
}

// archivedColumns returns the columns to copy. It fails if the archive table lacks one, or would round its values,
// which even strict mode allows.
func (a *archive) archivedColumns(ctx context.Context) (string, error) {
	targets, err := readColumns(ctx, a.outbox.q, a.name)
	if err != nil {
		return "", err
	}

	var copied, unusable, fixes []string
	for _, c := range a.outbox.columns {
		target := findColumn(targets, c.Name)
		missing := target.Name == ""
		switch {
		case c.generated && (missing || target.generated): // not copied, since it can be derived from the other columns
		case missing:
			unusable = append(unusable, c.Name)
			fixes = append(fixes, "ADD COLUMN "+c.quoted()+" "+c.ColumnType)
		case losesPrecision(c, target):
			unusable = append(unusable, c.Name)
			fixes = append(fixes, "MODIFY COLUMN "+c.quoted()+" "+c.ColumnType)
		default:
			copied = append(copied, c.Name)
		}
	}
	if len(fixes) > 0 {
		return "", maintain.UnusableArchiveError(a.name.String(),
			fmt.Sprintf("lacks columns of %s, or has them with less precision: %s", a.outbox.name, table.NameList(unusable)), nil,
			fault.SQL("", fmt.Sprintf("ALTER TABLE %s %s", a.name, strings.Join(fixes, ", "))))
	}
	return table.NameList(copied), nil
}

// losesPrecision reports whether copying a value between two columns would round it.
func losesPrecision(from, to column) bool {
	dropsTimeOfDay := from.IsTimestamp() && to.DataType == "date"
	return to.Fraction < from.Fraction || to.Scale < from.Scale || dropsTimeOfDay
}

func (a *archive) insertSQL(where string) string {
	return fmt.Sprintf("INSERT INTO %s (%s) SELECT %[2]s FROM %s WHERE %s",
		a.name, a.columns, a.outbox.withIndex(a.outbox.key), where)
}

// copy inserts the outbox rows that match where. There must be want of them.
func (a *archive) copy(ctx context.Context, where string, want int) error {
	r, err := a.outbox.q.Query(ctx, a.insertSQL(where))
	if err != nil {
		return a.explainRejection(err)
	}
	if r.AffectedRows != uint64(want) {
		return fmt.Errorf("%d rows instead of %d were copied to %s", r.AffectedRows, want, a.name)
	}
	return nil
}

// explainRejection returns a fault if err says that the archive table does not accept a row, and otherwise err.
func (a *archive) explainRejection(err error) error {
	var rejection *mysql.MyError
	if !errors.As(err, &rejection) {
		return err
	}
	problem := "rejects a row of " + a.outbox.name.String()
	switch code := rejection.Code; {
	case code == mysql.ER_DUP_ENTRY, code == mysql.ER_NO_DEFAULT_FOR_FIELD, code == mysql.ER_NO_PARTITION_FOR_GIVEN_VALUE:
		fix := fault.Do("Remove the conflicting row or the constraint from the archive table, then run the command again.")
		return maintain.UnusableArchiveError(a.name.String(), problem, err, fix)

	case code == mysql.ER_TRUNCATED_WRONG_VALUE_FOR_FIELD, code == mysql.WARN_DATA_TRUNCATED,
		strings.HasPrefix(rejection.State, "22"): // the SQLSTATE class "data exception"
		// The server's message is left out, because it may quote the payload.
		fix := fault.Do("Give its columns the types of the outbox table's, then run the command again.")
		return maintain.UnusableArchiveError(a.name.String(), fmt.Sprintf("%s (error %d)", problem, code), nil, fix)
	}
	return err
}

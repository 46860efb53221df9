package mysql

import (
	"context"
	"fmt"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// checker verifies the requirements without which outboxd does not start.
type checker struct {
	Client            *client.Client
	Tables            *outboxTables
	Connector         string                    // OUTBOXD_NAME, for messages
	Validate          func(*source.Table) error // tests a table's columns against the mapping; may be nil
	Snapshot          snapshotConfig            // decides whether a tenant's rows can be put in order
	WaitForVisibility bool
	Log               *zap.Logger
}

// Startable returns an error if the server or a table rules out streaming, and logs lesser problems.
func (c *checker) Startable(ctx context.Context, q *client.Session) error {
	for _, warning := range append(checkProxy(ctx, q), checkEngines(ctx, q, c.Tables.Named)...) {
		c.Log.Warn(warning.Found, zap.Strings("fix", warning.Fix))
	}
	if err := c.Basics(ctx, q); err != nil {
		return err
	}
	if err := c.validateTenantColumns(ctx, q); err != nil {
		return err
	}
	return c.requireVisibility(ctx, q)
}

// Basics checks the server, the named tables and the privileges. It leaves out the binlog filters, because an instance
// needs the lease to record that they exclude its tables.
func (c *checker) Basics(ctx context.Context, q *client.Session) error {
	if err := q.CheckServer(ctx); err != nil {
		return err
	}
	if err := c.NamedTables(ctx, q); err != nil {
		return err
	}
	if err := c.Client.CheckReplication(ctx, nil); err != nil {
		return err
	}
	return requireLocks(ctx, q)
}

// NamedTables checks each table that is configured by name.
func (c *checker) NamedTables(ctx context.Context, q *client.Session) error {
	for _, t := range c.Tables.Named {
		if err := requireTable(ctx, q, t, c.Connector, c.Validate); err != nil {
			return err
		}
	}
	return nil
}

// requireTable checks that t exists, can be read, and has columns that suit the configuration.
func requireTable(
	ctx context.Context,
	q *client.Session,
	t sqltext.TableName,
	connector string,
	validate func(*source.Table) error,
) error {
	if err := requireReadable(ctx, q, t, connector); err != nil {
		return err
	}
	if err := requirePlainTable(ctx, q, t, connector); err != nil {
		return err
	}
	if validate == nil {
		return nil
	}

	columns, err := q.Columns(ctx, t)
	if err != nil {
		return err
	}
	err = validate(declaredTable(t, columns))
	if err != nil && fault.As(err) == nil {
		return fault.Config(fault.CodeTableUnusable, "check the OUTBOXD_COLUMN_… variables", err,
			"the columns of %s do not match the configuration", t)
	}
	return err
}

// Readable checks that t exists, and that the user may read it.
func (c *checker) Readable(ctx context.Context, q *client.Session, t sqltext.TableName) error {
	return requireReadable(ctx, q, t, c.Connector)
}

func requireReadable(ctx context.Context, q *client.Session, t sqltext.TableName, connector string) error {
	err := q.TouchTable(ctx, t)
	switch code := client.ErrorCode(err); {
	case code == mysql.ER_BAD_DB_ERROR:
		const fix = "Correct its name in OUTBOXD_SOURCE_URL or OUTBOXD_TABLES. " +
			"If the application's migrations create it, start outboxd again after they have run."
		return fault.Config(fault.CodeTableMissing, fix, client.ServerCause(err),
			"table %s does not exist, and neither does its database", t)
	case client.IsMissingTable(err):
		fix := "If the table was renamed, " + position.FixUseNewName(connector) +
			"; unread events are then published from the binlog. " +
			"If the application's migrations create it, start outboxd again after they have run. " +
			"Otherwise create the table, or correct OUTBOXD_TABLES"
		return fault.Config(fault.CodeTableMissing, fix, err, "table %s does not exist", t)
	case code == mysql.ER_TABLEACCESS_DENIED_ERROR || code == mysql.ER_DBACCESS_DENIED_ERROR:
		return selectDeniedError(q, t, err, ", or the application's migrations have not created it yet, or its name is mistyped in OUTBOXD_TABLES or OUTBOXD_SOURCE_URL")
	case err != nil:
		return fmt.Errorf("inspect table %s: %w", t, err)
	}
	return nil
}

// requirePlainTable refuses the kinds of table whose inserts cannot be recognized in the binlog.
func requirePlainTable(ctx context.Context, q *client.Session, t sqltext.TableName, connector string) error {
	kind, err := q.TableProperty(ctx, t, "TABLE_TYPE")
	if err != nil {
		return fmt.Errorf("inspect table %s: %w", t, err)
	}
	switch {
	case strings.HasSuffix(kind, "VIEW"):
		fix := "Find the view's base table, " + position.FixUseNewName(connector)
		return fault.Config(fault.CodeTableUnusable, fix, nil,
			"%s is a view, and the binlog has rows only for its base table", t)
	case kind == "SYSTEM VERSIONED":
		return fault.Config(fault.CodeTableUnusable, fmt.Sprintf("ALTER TABLE %s DROP SYSTEM VERSIONING", t), nil,
			"%s is system-versioned, so each update is also logged as an insert. "+
				"Check OUTBOXD_TABLES first: dropping versioning deletes the table's history", t)
	}
	return nil
}

// declaredTable describes a table with its column types as they were declared.
func declaredTable(t sqltext.TableName, columns []binlog.ColumnDefinition) *source.Table {
	declared := &source.Table{Schema: t.Schema, Name: t.Name}
	for _, c := range columns {
		column := source.Column{Name: c.Name, Type: c.ColumnType, Kind: c.Kind(), NotNull: c.NotNull}
		declared.Columns = append(declared.Columns, column)
	}
	return declared
}

// selectDeniedError reports a missing SELECT privilege. detail completes the message.
func selectDeniedError(q *client.Session, t sqltext.TableName, err error, detail string) error {
	fix := fmt.Sprintf("GRANT SELECT ON %s TO %s", t, q.Server().QuotedAccount())
	return fault.Config(fault.CodeGrantMissing, fix, client.ServerCause(err),
		"the user has no SELECT privilege on %s%s", t, detail)
}

// requireEmpty fails if a table has rows. locking is a locking clause for the query, or "".
func requireEmpty(ctx context.Context, q *client.Session, tables []sqltext.TableName, locking string) error {
	for _, t := range tables {
		result, err := q.Query(ctx, fmt.Sprintf("SELECT 1 FROM %s LIMIT 1%s", t, locking))
		if err != nil {
			return fmt.Errorf("check whether %s is empty (an open transaction can block this): %w", t, err)
		}
		if result.RowNumber() > 0 {
			const fix = position.FixCheckName +
				"on a first start, set OUTBOXD_START=snapshot to publish the existing rows first, or OUTBOXD_START=now to skip them; if the checkpoint was lost, " + position.FixRecover
			return fault.Config(fault.CodeStartChoice, fix, nil,
				"table %s already has rows, and this is the first start", t)
		}
	}
	return nil
}

// nothingToResumeError is the fault of a first start with source.StartResume.
func nothingToResumeError() error {
	const fix = position.FixCheckName + "if this is a first start, set OUTBOXD_START to auto, now or snapshot; otherwise restore the checkpoint with `outboxd checkpoint copy`, or " + position.FixRecover
	return fault.Position(fault.CodePositionLost, fix, nil, "OUTBOXD_START is resume, but there is no checkpoint")
}

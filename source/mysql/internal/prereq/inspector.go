package prereq

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Inspector verifies the requirements without which outboxd does not start.
type Inspector struct {
	Client            *client.Client
	Tables            *session.Tables
	Connector         string                    // OUTBOXD_NAME, for messages
	Validate          func(*source.Table) error // tests a table's columns against the mapping; may be nil
	Snapshot          mysnapshot.Config         // decides whether a tenant's rows can be put in order
	WaitForVisibility bool
	UsedTopic         database.UsedTopic // may be nil
	Log               *zap.Logger
}

// RequireStartable returns an error if the server or a table rules out streaming, and logs lesser problems.
func (in *Inspector) RequireStartable(ctx context.Context, q *client.Session) error {
	for _, warning := range CheckProxy(ctx, q) {
		preflight.Log(in.Log, warning)
	}
	if err := in.RequireBasics(ctx, q); err != nil {
		return err
	}
	if err := in.validateTenantColumns(ctx, q); err != nil {
		return err
	}
	return in.requireVisibility(ctx, q)
}

// RequireBasics checks the server, the named tables and the privileges. It leaves out the binlog filters, because an
// instance needs the lease to record that they exclude its tables.
func (in *Inspector) RequireBasics(ctx context.Context, q *client.Session) error {
	defer in.Client.ReuseSessions()()
	if err := q.CheckServer(ctx); err != nil {
		return err
	}
	q.PrepareSessions(1) // for CheckReplication
	if err := in.RequireNamedTables(ctx, q); err != nil {
		return err
	}
	locksErr := RequireLocks(ctx, q) // while the other session logs in
	return cmp.Or(in.Client.CheckReplication(ctx, nil), locksErr)
}

// RequireNamedTables checks each table that is configured by name.
func (in *Inspector) RequireNamedTables(ctx context.Context, q *client.Session) error {
	for _, t := range in.Tables.Named {
		if err := requireTable(ctx, q, t, in.Connector, in.Validate); err != nil {
			return in.suggestTable(ctx, q, t, err)
		}
	}
	return nil
}

// validateTenantColumns passes the tenants' definitions to Validate, which also records how each is mapped.
func (in *Inspector) validateTenantColumns(ctx context.Context, q *client.Session) error {
	if err := in.Tables.Refresh(ctx); err != nil {
		return err
	}
	if in.Validate == nil {
		return nil
	}

	follow.WarnOfUnmatched(in.Tables.Selector(), in.Tables.Names, in.Log)
	for _, t := range in.Tables.CatalogTenants() {
		// A tenant that is gone, forbidden or unusable must not keep the others from starting.
		columns, err := q.Columns(ctx, t)
		if fault.As(err) != nil {
			continue
		}
		if err != nil {
			return err
		}
		_ = in.Tables.Roster.Validate(session.DeclaredTable(t, columns))
	}
	return nil
}

// RequireUsableTenants fails unless every tenant in the catalog is usable. A new position must cover them all.
func (in *Inspector) RequireUsableTenants(ctx context.Context) error {
	_, err := in.FindUnusableTenants(ctx, func(context.Context, *client.Session, sqltext.TableName) bool { return false })
	return err
}

// FindUnusableTenants refreshes the tables, and returns the tenants that cannot be published, as during a migration.
// It fails unless isEmpty shows that they have no rows to lose.
func (in *Inspector) FindUnusableTenants(ctx context.Context, isEmpty func(context.Context, *client.Session, sqltext.TableName) bool) ([]sqltext.TableName, error) {
	if in.Tables.Tenants == nil {
		return nil, nil
	}
	if err := in.Tables.Refresh(ctx); err != nil {
		return nil, err
	}
	q, err := in.Client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	examiner := in.Examiner()
	examine := func(t sqltext.TableName) error { return examiner.RequireUsable(ctx, q, t) }
	empty := func(t sqltext.TableName) bool { return isEmpty(ctx, q, t) }
	return follow.RequireUsableOrEmpty(in.Tables.CatalogTenants(), examine, empty)
}

// requireVisibility returns a fault if the stream must wait for visibility, but the server cannot prove it.
func (in *Inspector) requireVisibility(ctx context.Context, q *client.Session) error {
	server := q.Server()
	switch {
	case !in.WaitForVisibility:
		return nil
	case server.MariaDB:
		return client.RequireCommitPosition(ctx, q)
	case !server.GTIDMode:
		return VisibilityNeedsGTIDsError()
	}
	return nil
}

// CheckVisibility is requireVisibility for `outboxd check`.
func (in *Inspector) CheckVisibility(ctx context.Context, q *client.Session) (results preflight.Results) {
	if !in.WaitForVisibility {
		return nil
	}
	const id = "mysql.visibility"
	err := in.requireVisibility(ctx, q)
	if err != nil && !q.Server().MariaDB { // the fault itself only refers to the steps that enable GTIDs
		return append(results, preflight.Fail(id, err.Error(), fixKeepReading, q.Server().EnableGTIDsFix()))
	}
	results.Add(id, "the server can prove that a commit is visible", err)
	return results
}

// fixKeepReading is advice for enabling GTIDs. The connector must read the transactions without GTIDs beforehand,
// because the server does not send them once gtid_mode is ON.
var fixKeepReading = fault.Do("If the connector has run before, keep it running without OUTBOXD_WAIT_FOR_VISIBILITY until gtid_mode is ON.")

// VisibilityNeedsGTIDsError is the fault of OUTBOXD_WAIT_FOR_VISIBILITY on a MySQL server without GTIDs.
func VisibilityNeedsGTIDsError() error {
	return fault.New(fault.CodeServerSetting, fault.ExitConfig, nil,
		"OUTBOXD_WAIT_FOR_VISIBILITY is set, but gtid_mode is not ON, so the server cannot prove that a commit is visible",
		fault.Run("Set gtid_mode to ON with the steps that this command prints:", "outboxd check"),
		fixKeepReading)
}

// requireTable checks that t exists, can be read, and has columns that suit the configuration.
func requireTable(
	ctx context.Context,
	q *client.Session,
	t sqltext.TableName,
	connector string,
	validate func(*source.Table) error,
) error {
	if err := RequireReadable(ctx, q, t, connector); err != nil {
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
	err = validate(session.DeclaredTable(t, columns))
	if err != nil && fault.As(err) == nil {
		return fault.Config(fault.CodeTableUnusable, "Check the OUTBOXD_COLUMN_… variables.", err,
			"the columns of %s do not match the configuration", t)
	}
	return err
}

// RequireReadable checks that t exists, and that the user may read it.
func RequireReadable(ctx context.Context, q *client.Session, t sqltext.TableName, connector string) error {
	err := q.TouchTable(ctx, t)
	switch code := client.ErrorCode(err); {
	case code == mysql.ER_BAD_DB_ERROR:
		const fix = "Correct its name in OUTBOXD_SOURCE_URL or OUTBOXD_TABLES. If the application's migrations create it, start outboxd again after they have run."
		return fault.Config(fault.CodeTableMissing, fix, client.ServerCause(err),
			"table %s does not exist, and neither does its database", t)
	case client.IsMissingTable(err):
		return fault.New(fault.CodeTableMissing, fault.ExitConfig, err, fmt.Sprintf("table %s does not exist", t),
			position.FixUseNewName("If the table was renamed,", connector),
			fault.Do("Unread events are then published from the binlog."),
			fault.Do("If the application's migrations create it, start outboxd again after they have run."),
			fault.Do("Otherwise create the table, or correct OUTBOXD_TABLES."))
	case code == mysql.ER_TABLEACCESS_DENIED_ERROR || code == mysql.ER_DBACCESS_DENIED_ERROR:
		return q.Server().SelectDeniedError(t, err, ", or the application's migrations have not created it yet, or its name is mistyped in OUTBOXD_TABLES or OUTBOXD_SOURCE_URL")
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
		return fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil, fmt.Sprintf("%s is a view, and the binlog has rows only for its base table", t),
			position.FixUseNewName("Find the view's base table,", connector))
	case kind == "SYSTEM VERSIONED":
		return fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil,
			fmt.Sprintf("%s is system-versioned, so each update is also logged as an insert", t),
			fault.Detail("Check OUTBOXD_TABLES first: dropping versioning deletes the table's history."),
			fault.SQL("", fmt.Sprintf("ALTER TABLE %s DROP SYSTEM VERSIONING", t)))
	}
	return nil
}

// RequireLocks returns a fault unless user locks work on q, which they may not behind a proxy. It runs the lease's
// statements on a lock that no instance uses.
func RequireLocks(ctx context.Context, q *client.Session) error {
	name := "outboxd/check/" + rand.Text()
	works, err := q.TestLock(ctx, name)
	if err != nil {
		return fmt.Errorf("test the lock for the lease: %w", err)
	}
	if !works {
		return fault.Config(fault.CodeServerSetting, client.FixConnectDirectly, nil,
			"GET_LOCK does not give this session a lock, so two instances could publish at once")
	}
	return nil
}

// ChooseFirstTables returns a fault unless a first position can cover the tables. It takes the tenants that must wait out
// of Tables.Names. The stream then finds them like any that it has not seen being created.
func (in *Inspector) ChooseFirstTables(ctx context.Context) error {
	if err := in.RequireUsableTenants(ctx); err != nil {
		return err
	}
	engines, err := in.InspectEngines(ctx)
	if err != nil {
		return err
	}
	in.Tables.Names = session.Except(in.Tables.Names, engines.Unfit)
	return nil
}

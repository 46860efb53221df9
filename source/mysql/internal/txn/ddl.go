package txn

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// ddlTracker applies the DDL in the binlog to the outboxes: it follows their renames, discards cached columns that a
// statement has changed, and warns about statements that can lose events or reuse their IDs. It cannot see the open
// transaction or the position. The decoder passes it what it needs in a ddlStatement.
//
// The binlog identifies a table only by its name, so renames are followed by these rules:
//
//   - A table with a configured name is always an outbox.
//   - If a statement renames an outbox and leaves the old name unused, the new name becomes an alias. Rows written to
//     it are published as rows of the configured table. An atomic swap (gh-ost, pt-osc) creates no alias.
//   - When a table takes the configured name again, the aliases end, except those that the application has written to.
//
// For example, after RENAME TABLE outbox TO old, inserts into old are published as rows of outbox. A later CREATE TABLE
// outbox ends that, unless there has been such an insert; then both tables are published. Aliases are part of the
// position, so they survive a restart.
type ddlTracker struct {
	log      *zap.Logger
	lookup   *Lookup
	tables   *tableCache
	tenants  *tenantTracker
	unlogged unloggedReporter

	connector string      // Config.Connector
	resets    *resetWatch // nil unless Config.ExpectsResets is set

	// renames maps each name that an outbox table has received to its configured name.
	// It is nil unless Config.RenamesOnly is set.
	renames map[sqltext.TableName]sqltext.TableName
}

// ddlStatement is a statement, its effect on tables, and its place in the binlog.
type ddlStatement struct {
	loggedStatement
	ddl *sqltext.DDL // empty if the statement is not DDL

	end      binlog.Coordinates // after the statement's event
	txBody   binlog.Coordinates // after the first event of its transaction
	explicit bool               // it is between BEGIN and COMMIT

	// beforeStart means that the statement precedes the start position, and is only being read again. The position's
	// aliases, tenants and column lists already reflect it.
	beforeStart bool
}

// errReplacedByView means that a view has taken an outbox table's name, and that its base table is not an outbox.
var errReplacedByView = errors.New("an outbox table was replaced by a view")

func newDDLTracker(cfg Config, lookup *Lookup, tables *tableCache, tenants *tenantTracker, unlogged unloggedReporter) ddlTracker {
	t := ddlTracker{
		log:       cfg.Logger,
		lookup:    lookup,
		tables:    tables,
		tenants:   tenants,
		unlogged:  unlogged,
		connector: cfg.Connector,
	}
	if cfg.ExpectsResets {
		t.resets = &resetWatch{}
	}
	if cfg.RenamesOnly {
		t.renames = map[sqltext.TableName]sqltext.TableName{}
	}
	return t
}

// follow applies a statement. It has two ways to stop the stream. failAtCommit stops it when the statement's
// transaction commits. err, which may be errReplacedByView, stops it at once.
func (t *ddlTracker) follow(s ddlStatement) (failAtCommit *fault.Error, err error) {
	if s.beforeStart {
		t.followAlter(s)
		return nil, nil
	}
	if err := t.requireTransactions(s); err != nil {
		return nil, err
	}
	if t.resets != nil {
		if f := t.resets.follow(s.ddl, t.tables.outboxes); f != nil {
			return f, nil
		}
	}

	// If the statement may create a tenant, find out whether IF NOT EXISTS did, and which columns LIKE has copied.
	t.tables.confirmCreation(s.loggedStatement, s.ddl)
	t.tables.describeCopiedTable(s.loggedStatement, s.ddl, s.txBody)

	// The callback receives each new tenant that may already have rows which were not read from the binlog.
	newTenants := t.tenants.followDDL(s.ddl, func(o *outbox) { t.unlogged.report(o, s.explicit) })
	t.tables.updateLists(s.loggedStatement, s.ddl)
	if t.resets == nil {
		t.warnIfRecreated(s)
	}
	t.followAlter(s)
	failAtCommit, err = t.followNames(s)

	// New tenants are added last. followNames would take their creation for the replacement of an existing outbox.
	t.tenants.join(newTenants)
	return failAtCommit, err
}

// requireTransactions stops the stream before a statement that may have given a named table an engine without
// transactions. It asks the catalog instead of the statement, so that the stream gets past once the table is converted.
func (t *ddlTracker) requireTransactions(s ddlStatement) error {
	if t.lookup.RequireTransactions == nil || !strings.Contains(strings.ToUpper(s.text), "ENGINE") {
		return nil
	}
	for i := range t.tables.outboxes {
		o := &t.tables.outboxes[i]
		name := o.configuredName()
		affected := slices.Contains(s.ddl.Altered, name) || s.ddl.Occupies(name)
		if !affected || t.tables.scope.configured.Has(name) {
			continue
		}
		if err := t.lookup.RequireTransactions(name, false); err != nil {
			return err
		}
	}
	return nil
}

// followAlter discards the cached columns of the outbox tables whose columns a statement may have changed. It also
// reports those that may have gained rows without row events.
func (t *ddlTracker) followAlter(s ddlStatement) {
	for i := range t.tables.outboxes {
		o := &t.tables.outboxes[i]
		if !slices.Contains(s.ddl.Altered, o.TableName) {
			continue
		}

		o.history.altered = true // this statement explains a new CREATE_TIME in the catalog
		if s.ddl.ChangesColumns || s.ddl.Modified != nil {
			// Forget the columns, and what a scan of the binlog has shown about them.
			o.table = nil
			o.history = TableHistory{altered: true}
		}

		if s.ddl.ImportsRows && !s.beforeStart {
			warnAt(t.log, s.end,
				"a partition or tablespace was moved into an outbox table; any rows it contained are not published",
				fault.Run("If it was not empty, insert the missing events again. This command finds them:", "outboxd verify"),
				zap.Stringer("table", o.TableName))
			t.unlogged.report(o, s.explicit)
		}
	}
}

// warnIfRecreated reports a statement that drops an outbox table, or creates a new one after it was renamed.
// Event IDs may then repeat, because a new table starts its own AUTO_INCREMENT. If a backup is loaded into that table,
// its rows are published like any other inserts.
func (t *ddlTracker) warnIfRecreated(s ddlStatement) {
	fix := fault.Do("If consumers deduplicate by event ID, set the new table's AUTO_INCREMENT above the last published ID before the application writes to it. If this is a dump being loaded, its rows are published again.")

	for i := range t.tables.outboxes {
		o := &t.tables.outboxes[i]
		dropped := !o.isAlias() && s.ddl.Destination(o.TableName) == sqltext.TableName{} // it has no name afterwards

		// After RENAME TABLE outbox TO old, o is the alias old, and o.aliasOf is outbox. The alias ends when a table
		// gets the name outbox again. That table is a new one, unless it got the name by a rename.
		_, takenByRename := s.ddl.Origin(o.aliasOf)
		recreated := o.aliasEndsAt(s.ddl) && !takenByRename

		switch {
		case dropped:
			warnAt(t.log, s.end, "an outbox table was dropped, so event IDs may be reused", fix,
				zap.Stringer("table", o.TableName))
		case recreated:
			warnAt(t.log, s.end, "an outbox table was replaced by a new one, so event IDs may be reused", fix,
				zap.Stringer("table", o.aliasOf))
		}
	}
}

// warnAt logs a warning about the event that ends at the given coordinates.
func warnAt(log *zap.Logger, end binlog.Coordinates, text string, fix fault.Advice, fields ...zap.Field) {
	fields = append(fields, zap.String("file", end.File), zap.Uint64("position", end.Offset), zap.Stringer("fix", fix))
	log.Warn(text, fields...)
}

// followNames applies a statement that changes which table or view has a name. Its results are those of follow.
func (t *ddlTracker) followNames(s ddlStatement) (failAtCommit *fault.Error, err error) {
	if t.tables.contains(s.ddl.View) { // the statement gives an outbox's name to a view
		return nil, t.followView(s.ddl.ViewBase)
	}
	if !s.ddl.MovesTables() {
		return nil, nil
	}

	t.reportReplaced(s) // before the outboxes change, because it needs their old names
	aliases := t.applyMoves(s.ddl)
	t.endAliases(s.ddl)
	t.addAliases(aliases)
	t.tables.encodeAliases() // for the next position
	t.tables.reindex()

	return t.checkLogged(aliases, s.end)
}

// followView handles a view that takes an outbox table's name. Inserts through a view are logged for its base table,
// so the stream can continue only if that is an outbox too.
func (t *ddlTracker) followView(base sqltext.TableName) error {
	for i := range t.tables.outboxes {
		if o := &t.tables.outboxes[i]; o.TableName == base {
			t.tables.noteWritten(o) // if the base is an alias, it will receive the view's inserts and must not end
		}
	}

	if t.renames == nil && !t.tables.contains(base) { // a scan that only collects renames publishes nothing
		return errReplacedByView
	}
	return nil
}

// reportReplaced finds each outbox whose name a statement gives to an existing table. That table may have rows which
// were never read from the binlog, so the outbox is reported as possibly having unpublished rows.
func (t *ddlTracker) reportReplaced(s ddlStatement) {
	for i := range t.tables.outboxes {
		o := &t.tables.outboxes[i]
		origin, moved := s.ddl.Origin(o.TableName)
		if !moved {
			continue
		}

		// If the outbox table only gets its name back, its rows were read under the other name.
		sameOutbox := slices.ContainsFunc(t.tables.outboxes, func(other outbox) bool {
			return other.TableName == origin && other.configuredName() == o.configuredName()
		})
		if !sameOutbox {
			t.unlogged.report(o, s.explicit)
		}
	}
}

// applyMoves resets each outbox whose table a statement drops, renames or replaces. It returns an alias for each table
// that was renamed while no other table took its old name.
func (t *ddlTracker) applyMoves(ddl *sqltext.DDL) (aliases []outbox) {
	for i := range t.tables.outboxes {
		o := &t.tables.outboxes[i]
		to := ddl.Destination(o.TableName)
		occupied := ddl.Occupies(o.TableName)
		replaced := occupied && !ddl.IfNotExists // CREATE TABLE IF NOT EXISTS leaves an existing table alone
		if to == o.TableName && !replaced {
			continue
		}

		if t.renames != nil { // a scan is collecting the renames
			t.renames[to] = o.configuredName()
		}
		dropped := to == sqltext.TableName{}
		if !dropped && !occupied { // it was renamed away
			aliases = append(aliases, outbox{
				TableName: to,
				aliasOf:   o.configuredName(),
				table:     o.table,
				history:   TableHistory{altered: true},
			})
		}

		// The application keeps writing to an alias if another table is swapped in under that name, but not if the
		// alias's table returns to the configured name.
		stillInUse := occupied && to != o.aliasOf
		o.resetKeepingName(stillInUse)
	}
	return aliases
}

// endAliases removes the aliases that a statement ends, and warns about those whose tables remain.
func (t *ddlTracker) endAliases(ddl *sqltext.DDL) {
	t.tables.outboxes = slices.DeleteFunc(t.tables.outboxes, func(o outbox) bool {
		if !o.aliasEndsAt(ddl) {
			return false
		}
		if ddl.Destination(o.TableName) == o.TableName {
			t.log.Warn("a table has the configured name again; inserts under the other name are no longer published",
				zap.Stringer("table", o.aliasOf),
				zap.Stringer("other_name", o.TableName),
				zap.String("fix", "If the application writes events to both, list both in OUTBOXD_TABLES."))
		}
		return true
	})
}

// addAliases adds new aliases. Each replaces an older alias of the same name, but never a configured table.
func (t *ddlTracker) addAliases(aliases []outbox) {
	for _, alias := range aliases {
		t.tables.outboxes = slices.DeleteFunc(t.tables.outboxes, func(old outbox) bool {
			return old.isAlias() && old.TableName == alias.TableName
		})
		if t.tables.contains(alias.TableName) {
			continue
		}

		t.tables.outboxes = append(t.tables.outboxes, alias)
		fix := position.FixUseNewName("If the rename is permanent, before the next restart", t.connector)
		t.log.Warn("an outbox table was renamed; its rows are still published",
			zap.Stringer("table", alias.aliasOf),
			zap.Stringer("new_name", alias.TableName),
			zap.Stringer("fix", fix))
	}
}

// checkLogged returns a failure if a new alias is in a database that the server filters out of the binlog.
func (t *ddlTracker) checkLogged(aliases []outbox, end binlog.Coordinates) (failAtCommit *fault.Error, err error) {
	for _, alias := range aliases {
		if alias.Schema == alias.aliasOf.Schema || t.lookup.IsLogged == nil { // the server filters by database
			continue
		}
		logged, err := t.lookup.IsLogged(alias.TableName)
		if err != nil {
			return failAtCommit, err
		}
		if !logged {
			failAtCommit = fault.New(fault.CodePositionLost, fault.ExitPosition, nil,
				fmt.Sprintf("%s was renamed to %s at %s, and binlog_do_db or binlog_ignore_db excludes that database", alias.aliasOf, alias.TableName, end),
				fault.Detail("Rows inserted there cannot be published."),
				position.FixRecover("Move the table back, and then run"))
		}
	}
	return failAtCommit, nil
}

package txn

import (
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// An outbox is a table name whose rows are published. The binlog identifies a table only by its name, so the ddlTracker
// follows renames:
//
//   - A table with a configured name is always an outbox.
//   - If a statement renames an outbox and leaves the old name unused, the new name becomes an alias. Rows written to
//     it are published as rows of the configured table. An atomic swap (gh-ost, pt-osc) creates no alias.
//   - When a table takes the configured name again, the aliases end, except those that the application has written to.
//
// For example, after RENAME TABLE outbox TO old, inserts into old are published as rows of outbox. A later
// CREATE TABLE outbox ends that, unless there has been such an insert; then both tables are published.
//
// Aliases are part of the position, so they survive a restart.

// followNames applies a statement that changes which table or view has a name. It has two ways to stop the stream:
// failAtCommit stops it when the statement's transaction commits, and err stops it at once.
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

	publishesRows := t.renames == nil // otherwise this is a scan that only collects renames
	if publishesRows && !t.tables.contains(base) {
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
		to := ddl.Destination(o.TableName)       // the table's name after the statement; zero if it is dropped
		occupied := ddl.Occupies(o.TableName)    // a created or renamed table now has the outbox's name
		replaced := occupied && !ddl.IfNotExists // CREATE TABLE IF NOT EXISTS leaves an existing table alone
		keepsName := to == o.TableName
		if keepsName && !replaced {
			continue
		}

		if t.renames != nil { // a scan is collecting the renames
			t.renames[to] = o.configuredName()
		}
		dropped := to == sqltext.TableName{}
		renamedAway := !occupied && !dropped // and no other table has taken its old name
		if renamedAway {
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

// resetKeepingName forgets what was known about the table that had o's name, such as its columns, and keeps what
// belongs to the name itself. That the application has written to the name is kept only if it is stillInUse.
func (o *outbox) resetKeepingName(stillInUse bool) {
	*o = outbox{
		TableName:    o.TableName,
		aliasOf:      o.aliasOf,
		receivedRows: o.receivedRows && stillInUse,
		tenant:       o.tenant,
		history:      TableHistory{altered: true},
	}
}

// aliasEndsAt reports whether o is an alias that a statement ends by giving the configured name to a table again.
func (o *outbox) aliasEndsAt(ddl *sqltext.DDL) bool {
	unusedAlias := o.isAlias() && !o.receivedRows
	return unusedAlias && ddl.Occupies(o.aliasOf)
}

// endAliases removes the aliases that a statement ends, and warns about those whose tables remain.
func (t *ddlTracker) endAliases(ddl *sqltext.DDL) {
	t.tables.outboxes = slices.DeleteFunc(t.tables.outboxes, func(o outbox) bool {
		if !o.aliasEndsAt(ddl) {
			return false
		}
		if tableRemains := ddl.Destination(o.TableName) == o.TableName; tableRemains {
			t.log.Warn("a table has the configured name again; inserts under the other name are no longer published",
				zap.Stringer("table", o.aliasOf),
				zap.Stringer("other_name", o.TableName),
				zap.String("fix", "if the application writes events to both, list both in OUTBOXD_TABLES"))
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
		fix := "if the rename is permanent, before the next restart " + position.FixUseNewName(t.connector)
		t.log.Warn("an outbox table was renamed; its rows are still published",
			zap.Stringer("table", alias.aliasOf),
			zap.Stringer("new_name", alias.TableName),
			zap.String("fix", fix))
	}
}

// checkLogged returns a failure if a new alias is in a database that the server filters out of the binlog.
func (t *ddlTracker) checkLogged(aliases []outbox, end binlog.Coordinates) (failAtCommit *fault.Error, err error) {
	for _, alias := range aliases {
		sameDatabase := alias.Schema == alias.aliasOf.Schema // the server filters by database
		if sameDatabase || t.lookup.IsLogged == nil {
			continue
		}
		logged, err := t.lookup.IsLogged(alias.TableName)
		if err != nil {
			return failAtCommit, err
		}
		if !logged {
			failAtCommit = fault.Position(fault.CodePositionLost,
				"Move the table back, and then "+position.FixRecover, nil,
				"%s was renamed to %s at %s, and binlog_do_db or binlog_ignore_db excludes that database: rows inserted there cannot be published", alias.aliasOf, alias.TableName, end)
		}
	}
	return failAtCommit, nil
}

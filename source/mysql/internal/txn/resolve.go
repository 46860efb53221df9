package txn

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// resolve finds the columns that the rows after table map e were written with, and stores them in o.table.
//
// A table map has the types of the columns, but often not their names. The catalog has names, but only the current
// ones. If a row is written with the columns (id, payload), and payload is renamed before outboxd reads the row, the
// catalog is wrong about it. So resolve prefers, in this order:
//
//  1. the table map itself, if it names the columns (binlog_row_metadata=FULL)
//  2. the catalog, if the table's history shows no change since the row was written
//  3. the result for an earlier, identical table map
//  4. the column list
//  5. a template table that the operator creates
//
// rawMap is kept to recognize an identical map later. sameMap means that the current o.table came from an identical
// map.
func (c *tableCache) resolve(o *outbox, e *binlog.Event, rawMap []byte, sameMap bool, tx *transaction) error {
	m, err := binlog.ParseTableMap(e.Body)
	if err != nil {
		return fmt.Errorf("table %s: %w", o.TableName, err)
	}
	m.MariaDB = c.server.MariaDB
	m.Schema = o.configuredName().Schema
	m.Table = o.configuredName().Name

	// A history starts with the transaction rather than with the table map, because MariaDB has no event offsets inside
	// a transaction.
	txStart := tx.header.body()
	if !txStart.Before(o.history.At) { // otherwise an earlier scan has covered this transaction
		o.history = TableHistory{At: txStart, Name: o.TableName, altered: o.history.altered}
	}

	var t *table
	if m.Names == nil {
		t, err = c.fromCatalog(o, m, time.Unix(int64(e.Timestamp), 0), tx)
	} else {
		t, err = c.fromMap(o, m)
	}
	if isCatalogUnusable(err) {
		t, err = c.withoutCatalog(o, m, sameMap, txStart, err)
	}
	if err != nil {
		return err
	}

	t.rawMap = bytes.Clone(rawMap)
	if t.namesWereLookedUp() { // withoutCatalog may have returned the previous result, which has the previous ID
		t.lookupID = m.ID
	}
	o.table = t
	return nil
}

// isCatalogUnusable reports whether err says that the catalog may not describe a row: the table has changed since the
// row was written, or the part of the binlog that would show such a change is purged.
func isCatalogUnusable(err error) bool {
	return errors.As(err, new(client.SchemaChangeError)) || isPurged(err)
}

// fromMap resolves a table map that names its columns.
func (c *tableCache) fromMap(o *outbox, m *binlog.TableMap) (*table, error) {
	layout, err := m.Resolve(c.charsets.ofCollation)
	if err != nil {
		return nil, err
	}
	c.dropListIfDifferent(o, m.Names)
	if err := c.completeLayout(o, layout); err != nil {
		return nil, err
	}
	return &table{Layout: layout}, nil
}

// withoutCatalog resolves a table map by the previous result, the column list or a template. cause is the error for
// which isCatalogUnusable is true.
func (c *tableCache) withoutCatalog(o *outbox, m *binlog.TableMap, sameMap bool, txStart binlog.Coordinates, cause error) (*table, error) {
	// If an identical map was resolved, its columns still apply: the catalog reflects a change that comes later.
	if sameMap && o.table.whyUnreadable == nil {
		return o.table, nil
	}
	if t, err := c.fromList(o, m, txStart); t != nil || err != nil {
		return t, err
	}

	if change, ok := errors.AsType[client.SchemaChangeError](cause); ok {
		return c.fromTemplate(o, m, change)
	}
	return nil, cause
}

// fromCatalog resolves a table map without column names by the table's current definition.
func (c *tableCache) fromCatalog(o *outbox, m *binlog.TableMap, rowTime time.Time, tx *transaction) (*table, error) {
	// The server gives a table a new ID whenever it reopens it, and the table is then resolved again. With many tenants
	// that would take too many queries, so a tenant's column list is tried first.
	if o.tenant {
		if t, err := c.fromListUnchecked(o, m); t != nil || err != nil {
			return t, err
		}
	}

	definitions, err := c.loadCurrentColumns(o, rowTime)
	if err != nil {
		return nil, err
	}
	if len(o.history.modified) > 0 { // later DDL has redefined some columns, and the catalog has the new definitions
		if t, err := c.fromList(o, m, tx.header.body()); t != nil || err != nil {
			return t, err
		}
	}

	layout, err := m.ResolveWith(definitions, o.history.altered, c.charsets.named)
	if err == nil {
		err = m.CheckModified(layout, o.history.modified, c.charsets.ofCollation)
	}
	if errors.As(err, new(binlog.MismatchError)) {
		reason := "it has changed since: " + err.Error()
		return nil, client.SchemaUnknownError(o.history.Name, reason, signature(definitions))
	}
	if err != nil {
		return nil, err
	}

	if !tx.beforeStart { // otherwise the column list already reflects later transactions
		c.rememberColumns(o, definitions)
	}
	return &table{Layout: layout, lookupID: m.ID}, nil
}

// loadCurrentColumns reads the table's columns under the name that it has now, and verifies that no logged statement
// has changed them.
//
// rowTime is when the row was written. A table that was rebuilt after that time may have other columns, so the query
// then fails, unless the history has an ALTER TABLE that explains the rebuild. A zero time turns that check off.
//
// It reads the catalog first and scans the binlog afterwards, so the scan covers every statement that the catalog
// reflects. It tries again in two cases:
//
//   - The scan shows that the table has been renamed, so the query has used the wrong name.
//   - The query has failed because of a rebuild, and the scan then finds its cause, such as ADD INDEX.
func (c *tableCache) loadCurrentColumns(o *outbox, rowTime time.Time) ([]binlog.ColumnDefinition, error) {
	for {
		before := o.history
		if before.altered {
			rowTime = time.Time{} // a rebuild is explained
		}
		definitions, queryErr := c.columnsOf(o, before.Name, rowTime)
		if queryErr != nil && !fault.Is(queryErr, fault.CodeSchemaUnknown) {
			return nil, queryErr
		}

		after, err := c.extendHistory(before)
		if err != nil {
			return nil, err
		}
		o.history = after

		renamed := after.renames != before.renames
		failureExplained := queryErr != nil && after.altered != before.altered
		if !renamed && !failureExplained {
			return definitions, queryErr
		}
	}
}

// columnsOf reads the columns of o under one of its names. Unless rowTime is zero, it fails if the table was rebuilt
// after that time. Table privileges do not follow a rename, so under a new name a missing grant only means that the
// columns are unknown.
func (c *tableCache) columnsOf(o *outbox, name sqltext.TableName, rowTime time.Time) ([]binlog.ColumnDefinition, error) {
	definitions, err := c.lookup.Columns(name, rowTime)
	if name != o.configuredName() && fault.Is(err, fault.CodeGrantMissing) {
		return nil, client.SchemaUnknownError(name, "it is the renamed outbox table, and the user has no SELECT privilege on it")
	}
	return definitions, err
}

// completeLayout adds what even binlog_row_metadata=FULL omits: some of MariaDB's types, and number formats such as
// ZEROFILL. Rows can be decoded without the formats, so a table that no longer exists is an error only if types are
// missing.
func (c *tableCache) completeLayout(o *outbox, layout binlog.Layout) error {
	needsTypes, needsFormats := layout.NeedsDefinitions()
	if !needsTypes && !needsFormats {
		return nil
	}
	if list, ok := c.lists.Table(o.TableName); ok && o.tenant { // saves a query for each of many tenants
		if err := layout.Complete(list.Definitions()); err == nil {
			return nil
		}
	}

	// Try the name in the table map, then the configured name, then the name that later renames lead to.
	definitions, err := c.columnsOf(o, o.TableName, time.Time{})
	if fault.Is(err, fault.CodeSchemaUnknown) && o.isAlias() {
		definitions, err = c.lookup.Columns(o.aliasOf, time.Time{})
	}
	if fault.Is(err, fault.CodeSchemaUnknown) {
		if !needsTypes {
			return nil
		}
		definitions, err = c.loadCurrentColumns(o, time.Time{})
	}
	if err != nil {
		return err
	}

	if err := layout.Complete(definitions); err != nil {
		return client.SchemaUnknownError(o.TableName, err.Error(), signature(definitions))
	}
	return nil
}

// signature lists the names and types of columns. In an error, it distinguishes one change of a table from the next.
func signature(definitions []binlog.ColumnDefinition) (list []string) {
	for _, d := range definitions {
		list = append(list, d.Name, d.ColumnType)
	}
	return list
}

// fromTemplate is the last resort when the definition that unread rows were written with is gone: the operator can
// supply it as an empty template table. The template's name is a hash of the logged column types and of the change's
// ID, so it survives a restart or an upgrade and does not apply to a later change. Without a matching template the
// result is an unreadable table, whose error is cause with instructions.
func (c *tableCache) fromTemplate(o *outbox, m *binlog.TableMap, cause client.SchemaChangeError) (*table, error) {
	name := sqltext.TableName{Schema: m.Schema, Name: fmt.Sprintf("outboxd_columns_%08x", m.Fingerprint(cause.ID))}
	definitions, err := c.lookup.Columns(name, time.Time{})

	const alter = "the template, with outboxd stopped, to have the columns that the rows were written with, in the same order."
	var prepare fault.Advice
	switch {
	case err == nil:
		layout, err := m.ResolveWith(definitions, false, c.charsets.named)
		if !errors.As(err, new(binlog.MismatchError)) {
			return &table{Layout: layout, lookupID: m.ID}, err
		}
		prepare = fault.Do("The template %s does not match: %v. Alter %s", name, err, alter)
	case fault.As(err) != nil: // the template is missing, or the user may not read it
		grant := fmt.Sprintf("GRANT SELECT ON %s TO %s", name, c.server.QuotedAccount())
		prepare = fault.Join(
			fault.SQL("Create an empty template:", append(c.createTemplateSQL(o, name), grant)...),
			fault.Do("If the columns have changed, alter %s", alter))
	default:
		return nil, err
	}

	unreadable := *fault.As(cause)
	unreadable.SetFix(
		fault.Risk("Nothing is lost."),
		prepare,
		fault.Do("Restart outboxd, and drop the template when it has caught up."),
		unreadable.Fix.Advice())
	nameOnly := binlog.Layout{Table: &source.Table{Schema: m.Schema, Name: m.Table}}
	return &table{Layout: nameOnly, lookupID: m.ID, whyUnreadable: &unreadable}, nil
}

// createTemplateSQL returns the statements that create a template for o. A tenant may have been dropped with its
// database, so its template is a copy of another tenant, if there is one.
func (c *tableCache) createTemplateSQL(o *outbox, template sqltext.TableName) []string {
	i := slices.IndexFunc(c.outboxes, func(other outbox) bool { return other.tenant && other.TableName != o.TableName })
	if o.tenant && i >= 0 {
		return []string{
			"CREATE DATABASE IF NOT EXISTS " + sqltext.QuoteName(template.Schema),
			fmt.Sprintf("CREATE TABLE %s LIKE %s", template, c.outboxes[i].TableName),
		}
	}
	return []string{fmt.Sprintf("CREATE TABLE %s LIKE %s", template, o.configuredName())}
}

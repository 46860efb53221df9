package txn

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// describeInterval is how often the catalog is asked for a table whose column list is unknown.
const describeInterval = 10 * time.Second

// columnLists holds the column lists at the last event.
//
// Unless binlog_row_metadata is FULL, a table map has the types of its columns but not their names. The catalog has the
// names, but only the current ones, which do not fit a row from before an ALTER TABLE. So a list starts as a copy of
// the catalog, and is updated by each DDL statement in the binlog.
//
// The catalog takes precedence whenever it fits the row, because it also reflects statements that were not logged. The
// lists are kept even while the binlog names columns, because that setting can be lost in a restart or a failover.
type columnLists struct {
	*schema.Set
	encoded     string    // Position.Columns
	describedAt time.Time // when CompleteColumns last ran; zero lets it run at once
}

// applyToLists applies a statement to a set of column lists, and reports whether that changed them.
func (c *tableCache) applyToLists(set *schema.Set, s loggedStatement, ddl *sqltext.DDL) (changed bool) {
	if s.ineffective { // an ALTER TABLE that was logged without taking effect
		return false
	}
	def, definesTable := sqltext.ParseDefinition(s.text, s.schema, c.server.FoldsNames, c.server.MariaDB)
	if definesTable && !c.charsets.parsesExactly(s) { // the parser may have read names differently than the server did
		def.Unclear = true
	}

	outboxes := make([]sqltext.TableName, 0, len(c.outboxes)+1)
	for i := range c.outboxes {
		outboxes = append(outboxes, c.outboxes[i].TableName)
	}
	if definesTable && c.isUntrackedTenant(def.Table) { // it may be about to become an outbox
		outboxes = append(outboxes, def.Table)
	}

	return set.Apply(schema.Statement{
		DDL:           ddl,
		Definition:    def,
		ServerCharset: c.charsets.collations[s.event.ServerCollation()],
		ForTenants:    ddl.CreatedSchema != "" && c.scope.followed.HasSchema(ddl.CreatedSchema),
	}, outboxes)
}

// updateLists applies a statement to c's own column lists, which go into the position when the transaction ends.
func (c *tableCache) updateLists(s loggedStatement, ddl *sqltext.DDL) {
	if changed := c.applyToLists(c.lists.Set, s, ddl); changed {
		c.lists.encoded = c.lists.Encode()
		c.lists.describedAt = time.Time{}
	}
}

// rememberColumns replaces o's column list with definitions from the catalog that are known to apply.
func (c *tableCache) rememberColumns(o *outbox, definitions []binlog.ColumnDefinition) {
	t, _ := c.lists.Table(o.TableName)
	if columns := schema.ColumnsOf(definitions); !slices.Equal(columns, t.Columns) {
		t.Name = o.TableName
		t.Columns = columns
		c.lists.Put(t)
		c.lists.encoded = c.lists.Encode()
	}
}

// dropListIfDifferent drops o's column list if a table map has other names, as it does after an unlogged statement.
func (c *tableCache) dropListIfDifferent(o *outbox, names []string) {
	var columns []sqltext.Column
	for _, name := range names {
		if !strings.HasPrefix(name, binlog.HashColumnPrefix) {
			columns = append(columns, sqltext.Column{Name: name})
		}
	}
	if list, ok := c.lists.Table(o.TableName); ok && !list.HasNames(columns) {
		c.lists.Forget(o.TableName)
		c.lists.encoded = c.lists.Encode()
		c.lists.describedAt = time.Time{}
	}
}

// fromList names the columns of a table map by o's column list. It returns nil if o has no list, or if the list does
// not fit the map or is contradicted by the catalog. txStart is where the row's transaction begins.
func (c *tableCache) fromList(o *outbox, m *binlog.TableMap, txStart binlog.Coordinates) (*table, error) {
	t, err := c.fromListUnchecked(o, m)
	if t == nil || err != nil {
		return nil, err
	}
	contradicted, err := c.compareListWithCatalog(o, txStart)
	if contradicted || err != nil {
		return nil, err
	}
	t.lookupID = m.ID
	return t, nil
}

// fromListUnchecked is fromList without a comparison with the catalog.
func (c *tableCache) fromListUnchecked(o *outbox, m *binlog.TableMap) (*table, error) {
	list, ok := c.lists.Table(o.TableName)
	if !ok {
		return nil, nil
	}
	definitions := list.Definitions()
	var layout binlog.Layout
	err := m.Fit(definitions, c.server.Collations)
	if err == nil {
		// MariaDB adds a hidden hash column for each long unique key. A list does not say how many there are. Claiming
		// that the table was altered makes ResolveWith accept any number.
		layout, err = m.ResolveWith(definitions, true, c.charsets.named)
	}
	if errors.As(err, new(binlog.MismatchError)) || errors.Is(err, binlog.ErrUnknown) { // the list does not fit
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return &table{Layout: layout}, nil
}

// compareListWithCatalog reports whether the catalog shows that o's column list may be wrong for a row at txStart.
// It applies the statements from there to the end of the binlog to a copy of the list. If the result differs from the
// catalog, some statement was not logged, and that one may precede the row. Otherwise it advances o.listCheckedTo.
//
// Suppose that the list is (id, payload), and that the only later statement adds the column topic. If the catalog has
// (id, payload, topic), the list is confirmed. If it has (id, body, topic), a column was renamed at an unknown time.
func (c *tableCache) compareListWithCatalog(o *outbox, txStart binlog.Coordinates) (contradicted bool, _ error) {
	if txStart.Before(o.listCheckedTo) {
		return false, nil
	}

	// lookup.History scans from history.At to the end of the binlog, and applies each statement to ahead.lists.
	ahead := &lookahead{lists: c.lists.Clone()}
	history := TableHistory{At: txStart, Name: o.TableName, lookahead: ahead}
	for {
		definitions, err := c.columnsOf(o, o.TableName, time.Time{}) // however recently the table was rebuilt
		if err == nil {
			ahead.changed = false
			history, err = c.lookup.History(history)
		}
		if fault.Is(err, fault.CodeSchemaUnknown) || isPurged(err) { // there is nothing to compare
			return false, nil
		}
		if err != nil {
			return false, err
		}

		list, known := ahead.lists.Table(o.TableName)
		// If a later statement has made the list unknown, there is nothing that the catalog could contradict.
		if !known || list.HasNames(schema.ColumnsOf(definitions)) {
			o.listCheckedTo = history.At
			return false, nil
		}
		if !ahead.changed {
			return true, nil
		}
		// The catalog may have been read before the last statement that the scan found, so compare again.
	}
}

// isPurged reports whether a scan failed because the server no longer sends a part of the binlog. It may purge a file
// as soon as it has sent it to the stream.
func isPurged(err error) bool {
	return client.ErrorCode(err) == mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG
}

// CompleteColumns copies the missing column lists from the catalog into the position. It scans the binlog from the
// decoder's position to the end, so call it only when the decoder has caught up. It runs once per describeInterval,
// and ignores a failure, because the next run tries again.
func (d *Decoder) CompleteColumns(now time.Time) {
	tables := &d.tables
	if d.Lookup.Describe == nil || !d.AtRest() { // the position changes only between transactions
		return
	}
	if now.Sub(tables.lists.describedAt) < describeInterval {
		return
	}
	tables.lists.describedAt = now

	var missing []sqltext.TableName
	for _, o := range tables.outboxes {
		if !o.isAlias() && !tables.lists.IsComplete(o.TableName) {
			missing = append(missing, o.TableName)
		}
	}
	if missing == nil {
		return
	}

	if changed := tables.copyLists(missing, d.cursor.read); changed {
		d.cursor.at.Columns = tables.lists.encoded
		d.cursor.moved = true
		d.cursor.urgent = true
	}
}

// describeCopiedTable handles CREATE TABLE tenant LIKE other. It takes the column list of the other table from the
// catalog, so that the new tenant inherits one. at is where the statement's transaction begins.
func (c *tableCache) describeCopiedTable(s loggedStatement, ddl *sqltext.DDL, at binlog.Coordinates) {
	if c.lookup.Describe == nil || !slices.ContainsFunc(ddl.Targets(), c.isUntrackedTenant) {
		return
	}
	def, _ := sqltext.ParseDefinition(s.text, s.schema, c.server.FoldsNames, c.server.MariaDB)
	if _, known := c.lists.Table(def.Like); !known && def.Like != (sqltext.TableName{}) {
		c.copyLists([]sqltext.TableName{def.Like}, at)
	}
}

// copyLists copies the column lists of the missing tables from the catalog, where that describes them as they were at
// the coordinates at. It reports whether any list has changed. After an error the lists simply stay missing.
func (c *tableCache) copyLists(missing []sqltext.TableName, at binlog.Coordinates) (changed bool) {
	current, err := c.lookup.Describe(missing)
	if err != nil || current.IsEmpty() {
		return false
	}

	// The catalog fits only a table that no later statement touches. The scan records those in ahead.touched.
	ahead := &lookahead{lists: current.Clone(), watched: missing, touched: map[sqltext.TableName]bool{}}
	if _, err := c.lookup.History(TableHistory{At: at, Name: missing[0], lookahead: ahead}); err != nil {
		return false
	}
	for _, name := range missing {
		if !ahead.touched[name] {
			c.lists.CopyFrom(current, name)
		}
	}

	before := c.lists.encoded
	c.lists.encoded = c.lists.Encode()
	return c.lists.encoded != before
}

package txn

import (
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/tenant"
)

// tableCache holds the outboxes: their current names, their table IDs and their columns. The ddlTracker and the
// tenantTracker change the names, and resolve finds the columns.
type tableCache struct {
	server    client.Server
	connector string
	lookup    *Lookup
	charsets  charsetCache
	scope     tenantScope

	outboxes       []outbox
	index          map[sqltext.TableName]int // into outboxes; nil if there are at most fewOutboxes
	byID           map[uint64]*table         // outbox tables only
	encodedAliases string                    // Position.Renamed for the next position

	scanned scannedRange // the DDL that a scan ahead of the decoder has found
	lists   columnLists  // each outbox's columns, for table maps that do not name them

	presenceCheckedAt  time.Time          // when checkPresence last looked for tables that have vanished
	presenceCheckedPos *position.Position // the decoder's position at that time
}

// tenantScope says which tables are tenants. It does not change while a decoder runs.
type tenantScope struct {
	configured *tenant.Selector    // the patterns in the configuration; nil if there are none
	followed   *tenant.Selector    // those that the decoder follows, as its start position lists them; may be nil
	adding     []sqltext.TableName // tenants that are being added, and that a snapshot reads meanwhile
}

// outbox is a table name whose rows are published. An alias's rows are published under the configured name.
type outbox struct {
	sqltext.TableName // as the binlog spells it

	table        *table            // from its last table map; nil if it must be resolved again
	aliasOf      sqltext.TableName // the configured name, if this is an alias
	receivedRows bool              // the application has inserted rows under this alias
	tenant       bool
	fresh        bool // it is a new tenant that has had no rows yet

	history       TableHistory       // what later DDL does to the table, as far as the binlog was scanned ahead
	listCheckedTo binlog.Coordinates // up to here, the catalog does not contradict its column list
	presence      presence           // detects a drop or a rename that was not logged
}

func (o *outbox) isAlias() bool { return o.aliasOf != sqltext.TableName{} }

// configuredName returns the name that the table's rows are published under.
func (o *outbox) configuredName() sqltext.TableName {
	if o.isAlias() {
		return o.aliasOf
	}
	return o.TableName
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
	return o.isAlias() && !o.receivedRows && ddl.Occupies(o.aliasOf)
}

// table is a table map event whose columns have been resolved, that is, given their names. When a table map differs
// from the outbox's previous one, the outbox gets a new table, and with it a new *source.Table.
type table struct {
	binlog.Layout
	rawMap        []byte       // the table map after its ID and name, to recognize an identical one
	lookupID      uint64       // the binlog's table ID when the columns were looked up; 0 if the map names them
	whyUnreadable *fault.Error // set if the columns are unknown; it is reported only if a row is inserted

	watched   *watchedColumns   // set by the first update
	generated *generatedColumns // on MariaDB, set by the first update that may concern a pending row
}

// namesWereLookedUp reports whether the column names came from elsewhere than the table map. They then hold only as
// long as the server keeps calling the table by lookupID.
func (t *table) namesWereLookedUp() bool { return t.lookupID != 0 }

func newTableCache(cfg Config, lookup *Lookup, at position.Position) tableCache {
	c := tableCache{
		server:    cfg.Server,
		connector: cfg.Connector,
		lookup:    lookup,
		charsets: charsetCache{
			collations: cfg.Server.Collations,
			lookup:     lookup,
			byName:     map[string]*binlog.Charset{},
		},
		scope: tenantScope{
			configured: cfg.Tenants.Selector,
			followed:   cfg.Tenants.Selector.Within(at.Patterns),
			adding:     cfg.Tenants.Adding,
		},
		byID:  map[uint64]*table{},
		lists: columnLists{Set: schema.Parse(at.Columns), encoded: at.Columns},
	}

	for _, name := range cfg.Tables {
		c.outboxes = append(c.outboxes, outbox{TableName: c.server.BinlogName(name)})
	}
	for _, a := range at.Aliases() {
		if c.contains(a.Configured) && !c.contains(a.Name) {
			c.outboxes = append(c.outboxes, outbox{TableName: a.Name, aliasOf: a.Configured, receivedRows: a.Written})
		}
	}
	c.encodeAliases()
	c.reindex()
	return c
}

func (c *tableCache) hasAliases() bool { return c.encodedAliases != "" }

// followsPatterns reports whether the decoder can have tenants.
func (c *tableCache) followsPatterns() bool { return c.scope.followed != nil }

// fewOutboxes is the number up to which comparing names is faster than hashing one.
const fewOutboxes = 8

// reindex must follow each change to the list of outboxes.
func (c *tableCache) reindex() {
	c.index = nil
	if len(c.outboxes) > fewOutboxes {
		c.index = make(map[sqltext.TableName]int, len(c.outboxes))
		for i := range c.outboxes {
			c.index[c.outboxes[i].TableName] = i
		}
	}
}

// hasFewTables reports whether there are at most fewOutboxes tables, in which case c has no index of their names.
func (c *tableCache) hasFewTables() bool { return c.index == nil }

// named returns the outbox with a name, or nil.
func (c *tableCache) named(t sqltext.TableName) *outbox {
	return c.find([]byte(t.Schema), []byte(t.Name))
}

// find returns the outbox that a table map names, or nil.
func (c *tableCache) find(database, name []byte) *outbox {
	if c.index != nil {
		if i, ok := c.index[sqltext.TableName{Schema: string(database), Name: string(name)}]; ok {
			return &c.outboxes[i]
		}
		return nil
	}
	for i := range c.outboxes {
		if o := &c.outboxes[i]; o.Name == string(name) && o.Schema == string(database) {
			return o
		}
	}
	return nil
}

// findFold returns the outbox that a statement names, ignoring case.
func (c *tableCache) findFold(name sqltext.TableName) (sqltext.TableName, bool) {
	for _, o := range c.outboxes {
		if strings.EqualFold(o.Name, name.Name) && strings.EqualFold(o.Schema, name.Schema) {
			return o.TableName, true
		}
	}
	return sqltext.TableName{}, false
}

// contains reports whether a name is an outbox. It does not use the index, so it also works before reindex.
func (c *tableCache) contains(t sqltext.TableName) bool {
	return slices.ContainsFunc(c.outboxes, func(o outbox) bool { return o.TableName == t })
}

// encodeAliases updates c.encodedAliases, which goes into the position when the open transaction ends.
func (c *tableCache) encodeAliases() {
	var aliases []position.Alias
	for _, o := range c.outboxes {
		if o.isAlias() {
			aliases = append(aliases, position.Alias{Name: o.TableName, Configured: o.aliasOf, Written: o.receivedRows})
		}
	}
	c.encodedAliases = position.EncodeAliases(aliases)
}

// noteWritten records that the application inserts events into o, if it is an alias.
func (c *tableCache) noteWritten(o *outbox) {
	if o.isAlias() && !o.receivedRows {
		o.receivedRows = true
		c.encodeAliases()
	}
}

// noteTableWritten is noteWritten for the outbox whose table map was resolved to t.
func (c *tableCache) noteTableWritten(t *table) {
	for i := range c.outboxes {
		if o := &c.outboxes[i]; o.table == t {
			c.noteWritten(o)
		}
	}
}

// isUntrackedTenant reports whether a table is a tenant that neither this decoder nor another stream reads.
func (c *tableCache) isUntrackedTenant(name sqltext.TableName) bool {
	if !c.scope.followed.Has(name) {
		return false
	}
	return c.named(name) == nil && !slices.Contains(c.scope.adding, name)
}

// confirmCreation clears ddl.IfNotExists if CREATE TABLE IF NOT EXISTS did create a tenant. The tenant is then known to
// be empty, and need not wait. MariaDB logs the statement only if it created the table. MySQL logs it in any case, but
// with an XID only if it did.
func (c *tableCache) confirmCreation(s loggedStatement, ddl *sqltext.DDL) {
	if !ddl.IfNotExists || !slices.ContainsFunc(ddl.Targets(), c.isUntrackedTenant) {
		return
	}
	if c.server.MariaDB || s.event.HasDDLXID() {
		ddl.IfNotExists = false
	}
}

func (c *tableCache) tenantCount() (n int) {
	for i := range c.outboxes {
		if c.outboxes[i].tenant {
			n++
		}
	}
	return n
}

// removeTenant removes a tenant and its aliases.
func (c *tableCache) removeTenant(name sqltext.TableName) {
	c.outboxes = slices.DeleteFunc(c.outboxes, func(o outbox) bool { return o.configuredName() == name })
	c.reindex()
}

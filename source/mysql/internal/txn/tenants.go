package txn

import (
	"cmp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/tenant"
)

// TenantObserver is notified of each change to the tenants before the position advances past it.
type TenantObserver interface {
	// Validate returns a fault if a table's columns do not suit the configuration.
	Validate(*source.Table) error
	// Joined reports a new outbox. hasRows means that the table may have rows, which were read under another name.
	Joined(t sqltext.TableName, hasRows bool)
	// Left reports a tenant that was dropped, or renamed to another tenant.
	Left(t sqltext.TableName)
	// Waiting reports all the tenants that wait. others is the number of the fresh and admitted ones.
	Waiting(all []sqltext.TableName, others int)
	// Ignored reports an insert into a waiting tenant.
	Ignored(t sqltext.TableName)
	// Removed reports that rows of a waiting tenant were deleted, or dropped with the table.
	Removed(t sqltext.TableName)
}

// TenantConfig makes a Decoder follow the patterns of its position.
type TenantConfig struct {
	Selector *tenant.Selector // nil: the decoder has only Config.Tables
	Observer TenantObserver
	Adding   []sqltext.TableName // tenants that are being added with a snapshot; another stream reads them
}

// tenantTracker decides for each tenant whether its rows can be published straight from the binlog. That is safe only
// if the decoder has seen the table since it was empty. Otherwise new rows would overtake the older ones. A tenant is
// in one of three states:
//
//   - Fresh: the decoder has read its CREATE TABLE, but no row of it yet. It is an outbox on trial.
//   - Admitted: its first row could be published, so it is an outbox like any other.
//   - Waiting: it may have rows that the decoder has not seen, or its first row could not be published. It is not an
//     outbox, and its rows are ignored until the decoder's caller adds it with a snapshot.
//
// A tenant joins when it becomes an outbox. With the pattern t_*, CREATE TABLE t_a makes t_a join as a fresh tenant.
// RENAME TABLE imported TO t_b makes t_b wait, because its earlier rows were never read. DROP TABLE t_a makes t_a
// leave, and it is forgotten.
//
// The tracker lists the waiting tenants itself. The others are in tables.outboxes. The states are part of the position,
// so they survive a restart.
type tenantTracker struct {
	tables      *tableCache
	lookup      *Lookup
	observer    TenantObserver
	requestSave func() // has the next position saved without delay

	waiting     []sqltext.TableName          // never modified in place, because the observer may keep it
	waitingByID map[uint64]sqltext.TableName // by table ID; it may still have tables that no longer wait
	nonTenants  []string                     // the entries of Position.Tables that are not tenants
	encoded     *encodedTenants              // for the position after the open transaction; nil without patterns
}

// encodedTenants holds the fields of a position that change with the tenants.
type encodedTenants struct {
	tables  string
	tenants position.Tenants
}

// copyTo sets those fields of p. It does nothing if e is nil.
func (e *encodedTenants) copyTo(p *position.Position) {
	if e != nil {
		p.Tables = e.tables
		p.Tenants = e.tenants
	}
}

// start restores the state of the tenants from a position.
func (t *tenantTracker) start(at position.Position) {
	scope := t.tables.scope
	if scope.followed == nil {
		return
	}

	t.waitingByID = map[uint64]sqltext.TableName{}
	t.encoded = &encodedTenants{tables: at.Tables, tenants: at.Tenants}
	t.waiting = position.DecodeNames(at.Waiting, scope.followed)
	t.nonTenants = nonTenantFields(at.Tables, scope.configured)

	for i := range t.tables.outboxes {
		o := &t.tables.outboxes[i]
		// An alias is no tenant, even if a pattern matches it.
		o.tenant = !o.isAlias() && scope.configured.Has(o.TableName)
	}
	for _, name := range position.DecodeNames(at.Fresh, scope.configured) {
		if o := t.tables.named(name); o != nil {
			o.fresh = true
		}
	}
	t.observer.Waiting(t.waiting, t.tables.tenantCount())
}

// nonTenantFields returns the entries of a Position.Tables that match none of the patterns.
func nonTenantFields(tables string, patterns *tenant.Selector) []string {
	return slices.DeleteFunc(strings.Split(tables, ","), func(field string) bool {
		return field == position.NoTables || position.DecodeNames(field, patterns) != nil
	})
}

// recordChange must follow each change to the tenants. It encodes them for the position after the open transaction,
// and notifies the observer.
func (t *tenantTracker) recordChange() {
	var all, fresh []sqltext.TableName
	for i := range t.tables.outboxes {
		o := &t.tables.outboxes[i]
		if o.tenant {
			all = append(all, o.TableName)
		}
		if o.fresh {
			fresh = append(fresh, o.TableName)
		}
	}

	tables := strings.Trim(strings.Join(t.nonTenants, ",")+","+position.EncodeNames(all), ",")
	t.encoded = &encodedTenants{
		tables: cmp.Or(tables, position.NoTables),
		tenants: position.Tenants{
			Patterns: t.encoded.tenants.Patterns,
			Fresh:    position.EncodeNames(fresh),
			Waiting:  position.EncodeNames(t.waiting),
		},
	}
	t.tables.encodeAliases()

	t.observer.Waiting(t.waiting, len(all))
	t.requestSave()
}

// isNew reports whether a table is a tenant that the decoder does not know yet: no stream reads it, nor does it wait.
func (t *tenantTracker) isNew(name sqltext.TableName) bool {
	return t.tables.isUntrackedTenant(name) && !slices.Contains(t.waiting, name)
}

// wait makes a tenant wait, unless it does already.
func (t *tenantTracker) wait(name sqltext.TableName) {
	if !slices.Contains(t.waiting, name) {
		t.waiting = append(slices.Clip(t.waiting), name)
		t.recordChange()
	}
}

// waitWithID is wait for a tenant whose rows events follow, with the given table ID.
func (t *tenantTracker) waitWithID(name sqltext.TableName, id uint64) {
	t.waitingByID[id] = name
	t.wait(name)
}

// noteInsert tells the observer if the body of an insert event is for a waiting tenant.
func (t *tenantTracker) noteInsert(body []byte) {
	if name, ok := t.waitingTableOf(body); ok {
		t.observer.Ignored(name)
	}
}

// noteDelete tells the observer if the body of a delete event is for a waiting tenant.
func (t *tenantTracker) noteDelete(body []byte) {
	if name, ok := t.waitingTableOf(body); ok {
		t.observer.Removed(name)
	}
}

// waitingTableOf returns the waiting tenant that the body of a rows event is for.
func (t *tenantTracker) waitingTableOf(body []byte) (sqltext.TableName, bool) {
	if len(t.waitingByID) == 0 {
		return sqltext.TableName{}, false
	}
	r := binlog.Reader{Data: body}
	name, ok := t.waitingByID[r.Uint(binlog.TableIDSize)]
	return name, ok && slices.Contains(t.waiting, name)
}

// admit decides about a fresh tenant at its first table map event, which has the given table ID. resolveErr is the
// error, if any, from determining the table's columns. If the tenant's rows can be published, it stays an outbox and is
// no longer fresh. Otherwise it begins to wait, and the caller must not use o again.
func (t *tenantTracker) admit(o *outbox, id uint64, resolveErr error) (admitted bool, err error) {
	wait, err := t.mustWait(o, resolveErr)
	if err != nil {
		return false, err
	}
	if wait {
		name := o.TableName
		t.tables.removeTenant(name)
		t.waitWithID(name, id)
		return false, nil
	}

	o.fresh = false
	t.recordChange()
	return true, nil
}

// mustWait reports whether a fresh tenant must wait instead of being admitted. A fault makes it wait, so that one bad
// tenant does not stop all others. Any other error is temporary, and is returned.
func (t *tenantTracker) mustWait(o *outbox, resolveErr error) (bool, error) {
	if resolveErr == nil && t.lookup.RequireTransactions != nil {
		resolveErr = t.lookup.RequireTransactions(o.TableName, true)
	}
	switch {
	case fault.As(resolveErr) != nil:
		return true, nil //nolint:nilerr // the fault affects only this tenant
	case resolveErr != nil:
		return false, resolveErr
	case o.table.whyUnreadable == nil: // its columns are known
		return t.observer.Validate(o.table.Table) != nil, nil
	}

	// Its columns are unknown. If the table still exists, a snapshot can read the row later. If it is gone, waiting
	// would lose the row, so the tenant is admitted and the stream stops at that row.
	exists, err := t.lookup.TableExists(o.TableName)
	if fault.As(err) != nil {
		return true, nil //nolint:nilerr // the fault affects only this tenant
	}
	return exists, err
}

// compareWithCatalog implements Decoder.NoteTenants, which describes listed and gone, for a decoder that has read up to
// at. It reports whether it has replaced t.encoded.
func (t *tenantTracker) compareWithCatalog(listed, gone []sqltext.TableName, at binlog.Coordinates) (bool, error) {
	unknown := slices.DeleteFunc(listed, func(name sqltext.TableName) bool { return !t.isNew(name) })
	watched := slices.Concat(unknown, gone)
	if len(watched) == 0 {
		return false, nil
	}

	// The catalog is ahead of the decoder. It may list shop_7.outbox, whose CREATE TABLE the decoder is about to read,
	// and that table need not wait. So History scans the unread binlog, and sets ahead.touched for each watched table
	// that a statement there is about. Those tables are left alone.
	ahead := &lookahead{lists: t.tables.lists.Clone(), watched: watched, touched: map[sqltext.TableName]bool{}}
	if _, err := t.lookup.History(TableHistory{At: at, Name: watched[0], lookahead: ahead}); err != nil {
		return false, err
	}

	for _, name := range unknown {
		if !ahead.touched[name] {
			t.wait(name)
		}
	}
	t.waiting = slices.DeleteFunc(slices.Clone(t.waiting), func(name sqltext.TableName) bool {
		return slices.Contains(gone, name) && !ahead.touched[name]
	})
	t.recordChange()
	return true, nil
}

// NoteTenants corrects the tenants with what the server's catalog shows. listed are the tenants that it has. The
// decoder may not know some, because they were created without a logged statement or have only now become visible to
// the user; those begin to wait. gone are waiting tenants that no longer exist; those are forgotten. Both lists must
// have been determined since the last event.
//
// Call it only if AtRest, and at the end of the binlog, because it scans everything that the decoder has not read.
func (d *Decoder) NoteTenants(listed, gone []sqltext.TableName) error {
	changed, err := d.tenants.compareWithCatalog(listed, gone, d.cursor.read)
	if err != nil {
		return err
	}
	if changed {
		d.tenants.encoded.copyTo(&d.cursor.at)
		d.cursor.moved = true
	}
	return nil
}

// followDDL applies a statement's creations, renames and drops to the tenants. It leaves two cases to the ddlTracker,
// which treats them as for any outbox: a swap, in which another table takes the tenant's name, and a rename to a name
// that matches no pattern.
//
// It returns the tenants that become outboxes, which the caller passes to join. It calls reportUnlogged for those of
// them whose rows were not read from the binlog.
func (t *tenantTracker) followDDL(ddl *sqltext.DDL, reportUnlogged func(*outbox)) (joining []outbox) {
	if !t.tables.followsPatterns() || !ddl.MovesTables() {
		return nil
	}

	t.dropWaiting(ddl)
	joining = t.followNewNames(ddl, reportUnlogged)

	for _, name := range t.leaving(ddl) {
		t.tables.removeTenant(name)
		t.observer.Left(name)
		t.recordChange()
	}

	t.clearFreshIfRenamed(ddl)
	return joining
}

// clearFreshIfRenamed stops assuming that a fresh tenant is empty once its table has lost its name. Rows may be written
// to its alias, or come with another table that takes the name.
func (t *tenantTracker) clearFreshIfRenamed(ddl *sqltext.DDL) {
	for i := range t.tables.outboxes {
		if o := &t.tables.outboxes[i]; o.fresh && ddl.Destination(o.TableName) != o.TableName {
			o.fresh = false
			t.recordChange()
		}
	}
}

// followNewNames handles the tenants that appear with a statement. It returns those that can be read from here on, and
// makes the others wait.
func (t *tenantTracker) followNewNames(ddl *sqltext.DDL, reportUnlogged func(*outbox)) (joining []outbox) {
	for _, name := range ddl.Targets() {
		if !t.isNew(name) {
			continue
		}
		origin, moved := ddl.Origin(name)
		created := !moved && !ddl.IfNotExists

		switch {
		case created && t.tables.tenantCount() < tenant.Limit:
			joining = append(joining, outbox{TableName: name, tenant: true, fresh: true})
		case moved && t.tables.named(origin) != nil: // its rows were read under the old name
			joining = append(joining, outbox{TableName: name, tenant: true})
		case moved && tenant.IsShadow(origin):
			// A schema change tool has copied a tenant, dropped it, and now gives its name to the copy. The copy's rows
			// were not read from the binlog.
			joining = append(joining, outbox{TableName: name, tenant: true})
			reportUnlogged(&joining[len(joining)-1])
		default:
			t.wait(name)
		}
	}
	return joining
}

// dropWaiting forgets the waiting tenants that a statement drops, or renames without giving their name to another
// table.
func (t *tenantTracker) dropWaiting(ddl *sqltext.DDL) {
	for _, name := range t.waiting {
		to := ddl.Destination(name)
		readByOtherStream := slices.Contains(t.tables.scope.adding, name) // the one that adds it with a snapshot
		if to == name || readByOtherStream {
			continue
		}

		dropped := to == sqltext.TableName{}
		if dropped {
			t.observer.Removed(name)
		} else if ddl.Occupies(name) { // swapped: the table that now has the name waits in its place
			continue
		}
		t.waiting = slices.DeleteFunc(slices.Clone(t.waiting), func(other sqltext.TableName) bool { return other == name })
		t.recordChange()
	}
}

// leaving returns the tenants that a statement drops, or renames to another tenant.
func (t *tenantTracker) leaving(ddl *sqltext.DDL) (names []sqltext.TableName) {
	for i := range t.tables.outboxes {
		o := &t.tables.outboxes[i]
		to := ddl.Destination(o.TableName)
		name := o.configuredName()
		if to == o.TableName || !t.tables.scope.configured.Has(name) { // unaffected, or not a tenant
			continue
		}
		if ddl.Occupies(name) { // the tenant has a new table
			continue
		}

		dropped := to == sqltext.TableName{}
		if (dropped || t.tables.isUntrackedTenant(to)) && t.holdsCurrentTable(o) {
			names = append(names, name)
		}
	}
	return names
}

// holdsCurrentTable reports whether o stands for the table that its tenant has now. A renamed tenant has two outboxes.
// After RENAME TABLE a TO old, the alias old is the current one, and dropping old ends the tenant. Once a table named a
// is created again, a is the current one, and dropping old ends nothing.
func (t *tenantTracker) holdsCurrentTable(o *outbox) bool {
	nameIsVacant := t.tables.lists.IsVacant(o.configuredName()) // no table has the tenant's name
	if o.isAlias() {
		return nameIsVacant
	}
	return !nameIsVacant
}

// join adds the result of followDDL to the outboxes.
func (t *tenantTracker) join(joining []outbox) {
	for _, o := range joining {
		if t.tables.named(o.TableName) != nil { // it has become the alias of a table that is listed by name
			continue
		}
		o.history.altered = true // this statement explains a new CREATE_TIME in the catalog
		t.tables.outboxes = append(t.tables.outboxes, o)
		t.tables.reindex()

		t.observer.Joined(o.TableName, !o.fresh)
		t.recordChange()
	}
}

package pgoutput

import (
	"maps"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// relation is a table as its last Relation message described it.
type relation struct {
	table    *source.Table
	key      []int // the columns of its replica identity; nil if that is the whole row, or nothing
	outbox   bool
	renamed  bool // the stream's name for it differs from the configured one
	onUpdate source.OnUpdate
}

// tableTracker decides which relations of the stream are outbox tables. The configuration lists them by name, but a
// table can be renamed or replaced while its rows are being streamed, and such DDL must lose no event.
//
// A table is followed if its rows are published. It is known by its OID, which a rename does not change. A followed
// table is in use if it has received inserts since it lost its configured name. For example:
//
//  1. outbox is renamed to outbox_old. It is still followed, and its rows are published as those of outbox.
//  2. A new table takes the name outbox, and is followed from then on.
//  3. If outbox_old had no insert between 1 and 2, it is forgotten. Otherwise it is in use, and both are published.
//
// The stream's positions record both sets, so that a stream that resumes from one follows the same tables.
type tableTracker struct {
	log        *zap.Logger
	configured map[pgsql.Table]bool
	admit      AdmitFunc
	relations  map[uint32]relation
	followed   position.TableOIDs       // the configured name of each outbox table
	inUse      position.TableOIDs       // followed tables that received inserts under another name
	namedAt    map[uint32]pglogrepl.LSN // the last commit whose Relation message gave it a configured name

	template position.Position // all fields of a position except the LSN
	prefix   string            // template.Prefix(), to which the stream appends each batch's LSN

	// A validation is the result of a check of the catalog: which table had each configured name at the LSN Validated.
	// The catalog is ahead of the stream, so a validation must wait for the stream to get there.
	validations <-chan position.Validation
	pending     position.Validation // takes effect when the stream reaches it; zero if none
}

func newTableTracker(cfg Config) tableTracker {
	return tableTracker{
		log:         cfg.Logger,
		configured:  pgsql.Set(cfg.Tables),
		admit:       cfg.Admit,
		relations:   map[uint32]relation{},
		followed:    cfg.Start.FollowedOIDs(),
		inUse:       cfg.Start.InUseOIDs(),
		namedAt:     map[uint32]pglogrepl.LSN{},
		template:    cfg.Start,
		prefix:      cfg.Start.Prefix(),
		validations: cfg.Validations,
	}
}

// Admission says what becomes of the rows of a relation that is not followed, and so may be a tenant.
type Admission int

// The admissions. "They" are the relation's rows.
const (
	ByName  Admission = iota // they are events if the name is one of Config.Tables
	Publish                  // they are events of a tenant that no longer exists
	Ignore                   // they are ignored, because the publishing of their tenant has not started
)

// AdmitFunc decides about a relation that transaction xid has changed. An error ends the stream before that change.
type AdmitFunc func(oid uint32, logged pgsql.Table, xid uint32) (Admission, error)

// identify returns the name under which the rows of a Relation message's table are published, and whether it is an
// outbox table at all. logged is its name in the message. xid and commit identify the message's transaction.
func (t *tableTracker) identify(oid uint32, logged pgsql.Table, xid uint32, commit pglogrepl.LSN) (name pgsql.Table, outbox bool, _ error) {
	name, followed := t.followed[oid]
	if !followed && t.admit != nil {
		admission, err := t.admit(oid, logged, xid)
		if err != nil {
			return logged, false, err
		}
		if admission != ByName {
			return logged, admission == Publish, nil
		}
	}

	switch {
	case t.configured[logged]:
		t.follow(oid, logged, commit)
		return logged, true, nil
	case followed: // it had a configured name, and has been renamed
		t.warnRenamed(oid, name, logged)
		return name, true, nil
	}
	return logged, false, nil
}

// warnRenamed warns that an outbox table has been renamed, unless an earlier Relation message has shown that.
func (t *tableTracker) warnRenamed(oid uint32, name, logged pgsql.Table) {
	if t.relations[oid].renamed {
		return
	}
	const fix = "If OUTBOXD_TABLES has the old name, update it before the next start, and set OUTBOXD_NAME to this connector's current name."
	t.log.Warn("an outbox table was renamed; its rows are still published under the configured name",
		zap.Stringer("table", name), zap.Stringer("name_in_log", logged), zap.String("fix", fix))
}

// follow records that a relation has a configured name as of commit. It replaces any table that had the name before.
func (t *tableTracker) follow(oid uint32, name pgsql.Table, commit pglogrepl.LSN) {
	_, wasInUse := t.inUse[oid]
	changed := wasInUse || t.followed[oid] != name
	for other, otherName := range t.followed {
		if other != oid && otherName == name {
			t.forgetReplaced(other)
			changed = true
		}
	}

	delete(t.inUse, oid)
	t.followed[oid] = name
	t.namedAt[oid] = commit
	if changed {
		t.updatePrefix()
	}
}

// applyValidation adopts the next validation once all rows before its LSN, Validated, have been delivered.
//
// The stream describes a table only when the table has a row to send. If a new, empty table takes a configured name,
// only a validation reveals that.
func (t *tableTracker) applyValidation(delivered pglogrepl.LSN) {
	if !t.hasPendingValidation() && len(t.validations) > 0 {
		t.pending = <-t.validations
	}
	if t.hasPendingValidation() && delivered >= t.pending.Validated {
		t.adoptValidation(t.pending)
		t.pending = position.Validation{}
	}
}

func (t *tableTracker) hasPendingValidation() bool { return t.pending.Validated != 0 }

// adoptValidation follows the tables that v has found, in place of those that had their names.
//
// The stream may know better. If v found table A under the name outbox at LSN 100, but a commit at 120 has shown
// table B under that name, B stays.
func (t *tableTracker) adoptValidation(v position.Validation) {
	t.template.Validation = v

	validated := t.template.FollowedOIDs() // the configured names by OID, as the validation found them
	for oid, name := range t.followed {
		if t.namedAt[oid] >= v.Validated { // the stream knows better
			maps.DeleteFunc(validated, func(_ uint32, other pgsql.Table) bool { return other == name })
			continue
		}
		if _, ok := validated[oid]; !ok {
			t.forgetReplaced(oid)
		}
	}
	maps.Copy(t.followed, validated)
	t.updatePrefix()
}

// forgetReplaced stops following a relation whose configured name another table has taken, unless it is in use.
func (t *tableTracker) forgetReplaced(oid uint32) {
	if _, ok := t.inUse[oid]; ok {
		return
	}
	delete(t.followed, oid)
	delete(t.namedAt, oid)
	if t.relations[oid].renamed {
		t.relations[oid] = relation{} // the entry stays, but no longer marks an outbox table
	}
}

// recordInsertAfterRename records that the application writes events to a renamed table.
func (t *tableTracker) recordInsertAfterRename(oid uint32) {
	if _, ok := t.inUse[oid]; !ok {
		t.inUse[oid] = t.followed[oid]
		t.updatePrefix()
	}
}

// updatePrefix makes later positions record the tables that are followed now.
func (t *tableTracker) updatePrefix() {
	t.template.OIDs = t.followed.String()
	t.template.InUse = t.inUse.String()
	t.prefix = t.template.Prefix()
}

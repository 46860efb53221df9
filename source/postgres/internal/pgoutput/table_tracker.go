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
	outbox   bool
	renamed  bool // the stream's name for it differs from the configured one
	onUpdate source.OnUpdate
}

// tableTracker decides which relations are outbox tables, and records that in the stream's positions.
// A renamed table is followed until another takes the configured name, unless it has received inserts by then.
type tableTracker struct {
	log        *zap.Logger
	configured map[pgsql.Table]bool
	admit      AdmitFunc
	relations  map[uint32]relation
	followed   position.TableOIDs
	inUse      position.TableOIDs       // followed tables that received inserts under another name
	namedAt    map[uint32]pglogrepl.LSN // the last commit that described a relation by a configured name

	template    position.Position // all fields of a position except the LSN
	prefix      string            // template.Prefix()
	validations <-chan position.Validation
	pending     position.Validation // takes effect when the stream reaches it; zero if none
}

func newTableTracker(cfg Config) tableTracker {
	return tableTracker{
		log: cfg.Logger, configured: pgsql.Set(cfg.Tables), admit: cfg.Admit, relations: map[uint32]relation{},
		followed: cfg.Start.FollowedOIDs(), inUse: cfg.Start.InUseOIDs(), namedAt: map[uint32]pglogrepl.LSN{},
		template: cfg.Start, prefix: cfg.Start.Prefix(), validations: cfg.Validations,
	}
}

// Admission says what becomes of the rows of a relation that the position does not know by its OID.
type Admission int

// The admissions.
const (
	ByName  Admission = iota // they are events if the name is one of Config.Tables
	Publish                  // they are those of a tenant that no longer exists
	Ignore                   // they are those of a tenant that has not started
)

// AdmitFunc decides about a relation that transaction xid has changed. An error ends the stream before that change.
type AdmitFunc func(oid uint32, logged pgsql.Table, xid uint32) (Admission, error)

// identify is resolve for a stream that may have tenants.
func (t *tableTracker) identify(oid uint32, logged pgsql.Table, xid uint32, commit pglogrepl.LSN) (name pgsql.Table, outbox bool, _ error) {
	if _, followed := t.followed[oid]; !followed && t.admit != nil {
		if admission, err := t.admit(oid, logged, xid); err != nil || admission != ByName {
			return logged, admission == Publish, err
		}
	}
	name, outbox = t.resolve(oid, logged, commit)
	return name, outbox, nil
}

// resolve returns the configured name of the relation in a Relation message, and whether it has one.
// commit is the commit LSN of the message's transaction.
func (t *tableTracker) resolve(oid uint32, logged pgsql.Table, commit pglogrepl.LSN) (pgsql.Table, bool) {
	if t.configured[logged] {
		_, wasInUse := t.inUse[oid]
		changed := wasInUse || t.followed[oid] != logged
		for other, name := range t.followed {
			if other != oid && name == logged {
				t.replaced(other)
				changed = true
			}
		}
		delete(t.inUse, oid)
		t.followed[oid], t.namedAt[oid] = logged, commit
		if changed {
			t.updatePrefix()
		}
		return logged, true
	}
	name, ok := t.followed[oid]
	if !ok {
		return logged, false
	}
	if !t.relations[oid].renamed {
		t.log.Warn("an outbox table was renamed; its rows are still published under the configured name", zap.Stringer("table", name), zap.Stringer("name_in_log", logged),
			zap.String("fix", "if OUTBOXD_TABLES has the old name, update it before the next start, and set OUTBOXD_NAME to this connector's current name"))
	}
	return name, true
}

// applyValidation adopts the next validation once all rows before it have been delivered.
func (t *tableTracker) applyValidation(delivered pglogrepl.LSN) {
	if t.pending.Validated == 0 && len(t.validations) > 0 {
		t.pending = <-t.validations
	}
	if t.pending.Validated == 0 || delivered < t.pending.Validated {
		return
	}
	t.template.Validation, t.pending = t.pending, position.Validation{}
	current := t.template.FollowedOIDs()
	for oid, name := range t.followed {
		if t.namedAt[oid] >= t.template.Validated { // the stream is newer than the validation
			maps.DeleteFunc(current, func(_ uint32, other pgsql.Table) bool { return other == name })
		} else if _, ok := current[oid]; !ok {
			t.replaced(oid)
		}
	}
	maps.Copy(t.followed, current)
	t.updatePrefix()
}

// replaced stops following a relation whose configured name another table has taken, unless it is in use.
func (t *tableTracker) replaced(oid uint32) {
	if _, ok := t.inUse[oid]; ok {
		return
	}
	delete(t.followed, oid)
	delete(t.namedAt, oid)
	if t.relations[oid].renamed {
		t.relations[oid] = relation{}
	}
}

// insertedAfterRename records that the application writes events to a renamed table.
func (t *tableTracker) insertedAfterRename(oid uint32) {
	if _, ok := t.inUse[oid]; !ok {
		t.inUse[oid] = t.followed[oid]
		t.updatePrefix()
	}
}

func (t *tableTracker) updatePrefix() {
	t.template.OIDs, t.template.InUse = t.followed.String(), t.inUse.String()
	t.prefix = t.template.Prefix()
}

package postgres

import (
	"maps"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"
)

// follower decides which relations in the log are outbox tables, and keeps that in the stream's positions.
// A renamed table is followed until another takes the configured name, unless it has received inserts by then.
// It belongs to the stream's goroutine, except for sends on validations.
type follower struct {
	template    place  // positions, but for their LSN
	prefix      string // of positions
	wanted      map[TableName]bool
	oids        tableOIDs
	inUse       tableOIDs                // of those, the ones that received inserts under another name
	named       map[uint32]pglogrepl.LSN // the last commit that described a relation by a configured name
	validations chan validation          // size 1, from the watch
	pending     validation               // takes effect when the stream reaches it; zero if none
}

func newFollower(at place, wanted map[TableName]bool) follower {
	inUse, _ := parseOIDs(at.inUse) // parsePlace has validated it
	return follower{inUse: inUse, template: at, prefix: at.prefix(), wanted: wanted, oids: at.followed(), named: map[uint32]pglogrepl.LSN{}, validations: make(chan validation, 1)}
}

// outboxName returns the configured name of a relation that the log describes, and whether it has one.
func (d *decoder) outboxName(oid uint32, logged TableName) (TableName, bool) {
	if d.wanted[logged] {
		for other, name := range d.oids {
			if other != oid && name == logged {
				d.replaced(other)
			}
		}
		delete(d.inUse, oid)
		d.oids[oid], d.named[oid] = logged, d.final
		d.updatePrefix()
		return logged, true
	}
	name, ok := d.oids[oid]
	if !ok {
		return logged, false
	}
	if !d.relations[oid].renamed {
		d.log.Warn("an outbox table was renamed; its rows are still published under the configured name", zap.Stringer("table", name), zap.Stringer("name_in_log", logged),
			zap.String("fix", "if OUTBOXD_TABLES has the old name, update it before the next start, and set OUTBOXD_NAME to this connector's current name"))
	}
	return name, true
}

// passed applies the watch's validation once everything before it has been handed over.
func (d *decoder) passed(lsn pglogrepl.LSN) {
	if d.pending.validated == 0 && len(d.validations) > 0 {
		d.pending = <-d.validations
	}
	if d.pending.validated == 0 || lsn < d.pending.validated {
		return
	}
	d.template.validation, d.pending = d.pending, validation{}
	current := d.template.followed()
	for oid, name := range d.oids {
		if d.named[oid] >= d.template.validated { // the log is newer than the validation
			maps.DeleteFunc(current, func(_ uint32, t TableName) bool { return t == name })
		} else if _, ok := current[oid]; !ok {
			d.replaced(oid)
		}
	}
	maps.Copy(d.oids, current)
	d.updatePrefix()
}

// replaced stops following a relation whose configured name another table has taken, unless it is in use.
func (d *decoder) replaced(oid uint32) {
	if _, ok := d.inUse[oid]; ok {
		return
	}
	delete(d.oids, oid)
	delete(d.named, oid)
	if d.relations[oid].renamed {
		d.relations[oid] = relation{}
	}
}

// insertedAfterRename records that the application writes events to a renamed table.
func (f *follower) insertedAfterRename(oid uint32) {
	if _, ok := f.inUse[oid]; !ok {
		f.inUse[oid] = f.oids[oid]
		f.updatePrefix()
	}
}

func (f *follower) updatePrefix() {
	f.template.oids, f.template.inUse = f.oids.String(), f.inUse.String()
	f.prefix = f.template.prefix()
}

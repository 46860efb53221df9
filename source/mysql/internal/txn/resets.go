package txn

import (
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// resetWatch decides when a stream of `outboxd dev` ends.
//
// A test suite may drop and create the outbox several times a second. The stream continues through that, because the
// binlog has every row of the new table, even if that is gone again before a snapshot could read it. It ends at a
// rename, because a table that takes the outbox's name may have rows already.
type resetWatch struct {
	dropped []sqltext.TableName // and not created again
}

// follow returns a fault if a statement renames a table from or to the name of an outbox.
func (w *resetWatch) follow(ddl *sqltext.DDL, outboxes []outbox) *fault.Error {
	w.dropped = slices.DeleteFunc(w.dropped, ddl.Occupies)
	for i := range outboxes {
		name := outboxes[i].TableName
		to := ddl.Destination(name)
		_, replaced := ddl.Origin(name)
		switch {
		case replaced, to != name && to != sqltext.TableName{}:
			return tableGone(name, "renamed or replaced")
		case to != name && !ddl.Occupies(name) && !slices.Contains(w.dropped, name):
			w.dropped = append(w.dropped, name)
		}
	}
	return nil
}

// idle is called at a heartbeat, when all of the binlog has been read. It returns a fault if an outbox is still gone:
// its successor may come from a dump that is loaded with sql_log_bin=0. w may be nil.
func (w *resetWatch) idle() error {
	if w == nil || len(w.dropped) == 0 {
		return nil
	}
	return tableGone(w.dropped[0], "dropped")
}

func tableGone(name sqltext.TableName, how string) *fault.Error {
	return fault.Position(fault.CodeTableMissing, "Create the table again.", nil, "table %s was %s", name, how)
}

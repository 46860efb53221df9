package chaos

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// These faults give the guest's table a row that is not in its stream. The operator acts only if outboxd reports it,
// so the round stalls if the loss is silent.

// unpublishedRows stands for an error code when an instance turns unready because of such rows.
const unpublishedRows = "unpublished rows"

// fillChildTable creates a Postgres child table with a row.
func (r *run) fillChildTable(*rand.Rand) func() {
	tb := r.guest.tables[0]
	r.justifyFor(r.guest, unpublishedRows)
	r.guest.child = fmt.Sprintf("%s_child_%d", tb.name, r.round.number)
	r.releaseGuestLocks()
	r.exec(fmt.Sprintf("CREATE TABLE %s (PRIMARY KEY (id)) INHERITS (%s)", r.guest.child, tb.name), "ALTER TABLE "+r.guest.child+" OWNER TO cdc")
	r.createTriggers(tb, r.guest.child)
	r.exec(tb.insertWithIDSQL(r.guest.child, r.queryInts("SELECT nextval('" + tb.name + "_id_seq')")[0]))
	return nil
}

// swapTable replaces a MySQL table with a copy that has one more row.
func (r *run) swapTable(*rand.Rand) func() {
	tb := r.guest.tables[0]
	r.justifyFor(r.guest, unpublishedRows)
	r.guest.suspect = true
	replacement := fmt.Sprintf("%s_copy_%d", tb.name, r.round.number)
	r.stopWriters()
	r.releaseGuestLocks()
	r.exec(fmt.Sprintf("CREATE TABLE %s LIKE %s", replacement, tb.name))
	r.exec(fmt.Sprintf("INSERT INTO %s SELECT * FROM %s", replacement, tb.name))
	r.createTriggers(tb, replacement)
	r.exec(tb.insertWithIDSQL(replacement, r.queryInts("SELECT coalesce(max(id), 0) + 1 FROM " + tb.journal)[0]))
	r.exec(fmt.Sprintf("RENAME TABLE %s TO replaced, %s TO %[1]s", tb.name, replacement))
	r.exec("DROP TABLE replaced")
	r.startWriters()
	return nil
}

// releaseGuestLocks ends the transactions that an earlier fault may keep open, for which DDL would wait.
func (r *run) releaseGuestLocks() {
	if r.guestMayHoldSnapshot() {
		r.terminateSessions()
	}
}

// publishBypassedRows follows the advice of an instance that has unpublished rows. It reports those of a child table
// until their snapshot is complete.
func (r *run) publishBypassedRows(in *instance, s status) {
	c := in.connector
	r.observe()
	for _, command := range s.Commands {
		switch {
		case command.Run == "outboxd check" && c.child != "":
			r.addChildTable(c, r.command(in, "check").Stdout())
		case command.Run == "outboxd recover" && c == r.guest:
			r.recoverGuest(s.Sentence)
		}
	}
}

// resolveDoubt follows the guest's warning that it cannot rule out such rows, which happens because its table is purged.
// It reports whether there was one.
func (r *run) resolveDoubt() bool {
	c := r.guest
	c.mu.Lock()
	warning := c.doubt
	c.mu.Unlock()
	if warning == "" {
		return false
	}
	if !c.suspect {
		r.fail("no fault justifies this doubt of %s: %s", c.name, warning)
	}
	r.totals.stops["rows in doubt"]++
	r.recoverGuest(warning)
	return true
}

// recoverGuest stops the running guest for outboxd recover.
func (r *run) recoverGuest(problem string) {
	c := r.guest
	r.countRepair(c, problem)
	r.terminate(c.instances()...)
	c.doubt = "" // no instance is logging
	r.recover(c)
	r.startExited(c.instances()...)
}

func (r *run) addChildTable(c *connector, advice string) {
	if !strings.Contains(advice, c.child+`" to OUTBOXD_TABLES and restart with OUTBOXD_START=snapshot`) {
		r.fail("%s does not say how to publish %s:\n%s", c.name, c.child, advice)
	}
	r.history.printf("add %s to OUTBOXD_TABLES", c.child)
	r.addTable(c.child)
	c.child = ""
}

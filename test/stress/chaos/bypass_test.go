package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/test/support/harness"
)

// These faults give the guest's table a row that is not in its stream. The operator acts only if outboxd reports it,
// so the round stalls if the loss is silent.

// These stand for an error code when outboxd reports such rows.
const (
	unloggedRows    = "unlogged rows"    // in an outbox table
	unpublishedRows = "unpublished rows" // in a child table
)

const unpublishedHeadline = "Some committed rows are not being published."

// binaryPath makes every connector search for unlogged rows every two seconds.
var binaryPath = harness.SearchingBinary(150)

// searchedMessage follows each search of a table that was not left out.
const searchedMessage = "searched a table's new rows"

// alarmIn returns the code of a log line that reports such rows, or "". The log shows an alarm however soon it ends.
func alarmIn(line harness.Line) string {
	switch {
	case strings.HasPrefix(line.Msg, "the table has rows that the log lacks"),
		strings.HasPrefix(line.Msg, "not ready: rows reached a table"),
		strings.Contains(line.Text, "without passing through the log, and are not published"): // the failure of purge
		return unloggedRows
	case strings.HasPrefix(line.Msg, "not ready: ") && line.Level == "error": // a standby that could not take over only warns
		return unpublishedRows
	}
	return ""
}

// awaitSearches waits until the connectors have searched their tables again, so that their silence means something.
func (r *run) awaitSearches(connectors ...*connector) {
	if !harness.SearchesOften() {
		return
	}
	due := map[*connector]int64{}
	for _, c := range connectors {
		due[c] = c.searches.Load() + int64(len(c.tables))
	}
	for _, c := range connectors {
		r.await(c.name+" searches for unlogged rows", func() bool { return r.operate(false) && c.searches.Load() >= due[c] })
	}
}

// insertUnlogged gives a MySQL table a row that leaves no trace, and waits until a search has found it. The alarm must
// then outlast the round's other faults, or the row is never published.
func (r *run) insertUnlogged(*rand.Rand) {
	c, tb := r.guest, r.guest.tables[0]
	r.awaitSearches(c) // a partial tally covers only the rows after its first search
	r.justifyFor(c, unloggedRows)
	r.waitForStandby()
	insert, key := tb.insertSQL(0)
	r.exec("SET sql_log_bin = 0", insert)
	id := r.queryInts(fmt.Sprintf("SELECT id FROM %s WHERE aggregate_id = '%s'", tb.journal, key))[0]
	r.execOnStandby("SET sql_log_bin = 0", fmt.Sprint("SET insert_id = ", id), insert) // or a failover would lose the row
	r.await(c.name+" reports the unlogged row", func() bool {
		r.observe()
		return slices.ContainsFunc(c.instances(), func(in *instance) bool { return in.status().Headline == unpublishedHeadline })
	})
}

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
	r.justifyFor(r.guest, unloggedRows)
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
		case command.Run == "outboxd recover --allow-reorder" && c == r.guest:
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

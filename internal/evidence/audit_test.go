package evidence_test

import (
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// sparse has so many holes that the tally merges its first rows into spans which are not exact.
const sparse = "2-200/2"

// verdictCase has the verdicts on the rows without a record.
type verdictCase struct {
	name    string
	shape   shape
	history history
	logLost bool
	found   string          // the rows that have a record
	others  evidence.Record // what Kafka shows about the others
	want    string
}

func testVerdicts(t *testing.T, cases []verdictCase) {
	t.Helper()
	for _, tc := range cases {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			p := c.proof()
			if tc.logLost {
				p = c.proofWithoutLog()
			}
			expect.Equal(t, "verdicts", c.audit(p, evidence.Cleanup{}).verdicts(tc.found, tc.others), tc.want)
		})
	}
}

func TestAuditTellsReadRowsFromOthers(t *testing.T) {
	t.Parallel()
	const expired, absent, overdue = evidence.MayBeGone, evidence.Absent, evidence.Overdue
	testVerdicts(t, []verdictCase{
		{name: "the records have expired", history: history{publish("1-3")}, others: expired, want: "1-3 delivered"},
		{name: "Kafka has lost a record", history: history{publish("1-3")}, found: "1 3", others: absent, want: "2 missing/vanished"},
		{name: "read rows look younger than Kafka's records", history: history{publish("1-3")}, logLost: true, others: overdue, want: "1-3 delivered"},
		{name: "rows wait in the log", history: history{publish("1-3"), insert("4-5")}, found: "1-3", others: absent, want: "4-5 pending/pending"},
		{name: "the log is lost with rows", history: history{publish("1-3"), insert("4-5")}, logLost: true, others: expired, want: "1-3 delivered, 4-5 missing/unlogged"},
		{name: "a late commit is lost with the log", history: history{publish("1 3"), insert("2")}, logLost: true, others: expired, want: "1 delivered, 2 missing/unlogged, 3 delivered"},
		{name: "a row has bypassed the log", history: history{publish("1-3"), bypass("4"), publish("5")}, others: expired, want: "1-3 delivered, 4 missing/unlogged, 5 delivered"},
		{name: "a row without keys has bypassed the log", shape: keyless, history: history{publish("1-3"), bypass("4")}, others: expired, want: "1-3 delivered, 4 missing/unlogged"},
		{name: "rows are skipped and parked", history: history{publish("1-3"), skip("1"), park("2")}, others: absent, want: "1 excluded/skipped, 2 parked/parked, 3 missing/vanished"},
		{name: "a letter has expired", history: history{publish("1-2"), park("1"), loseLetter}, others: expired, want: "1 parked/parked, 2 unknown/parked"},
		{name: "rows were passed over", history: history{publish("1-3"), passOver("4-5"), publish("6")}, others: expired, want: "1-3 delivered, 4-5 missing/gap, 6 delivered"},
		{name: "a gap is not sealed yet", history: history{publish("1-3"), insert("4"), jump, publish("5")}, others: expired, want: "1-3 delivered, 4 missing/gap, 5 delivered"},
		{name: "another program's rows have expired", history: history{takeOver("1-3"), publish("4")}, others: expired, want: "1-3 unknown/unverified, 4 delivered"},
		{name: "another program's rows are absent", history: history{takeOver("1-3"), publish("4")}, found: "4", others: absent, want: "1-3 missing/unverified"},
		{name: "rows precede a young tally", history: history{publish("1-3"), upgrade, publish("4")}, logLost: true, others: expired, want: "1-3 unknown/no_position, 4 delivered"},
		{
			name: "rows precede a settled tally", history: history{publish("1-3"), upgrade, publish("4"), wait(time.Hour), publish("5"), insert("6")},
			logLost: true, others: expired, want: "1-3 delivered assumed, 4-5 delivered, 6 missing/unlogged",
		},
	})
}

// A span of a table without keys has all its rows, so any row that is counted wrongly shows in all verdicts.
func TestAuditCountsOnlyRowsThatTheTallyCanHave(t *testing.T) {
	t.Parallel()
	const expired = evidence.MayBeGone
	testVerdicts(t, []verdictCase{
		{name: "a bypassed row is counted", shape: keyless, history: history{bypass("1"), publish("2-30")}, others: expired, want: "1-30 unknown/unlogged"},
		{name: "a left-out row is not", shape: keyless, history: history{leaveOut("1"), publish("2-30")}, logLost: true, others: expired, want: "1 excluded/left_out at-start, 2-30 delivered"},
		{name: "a pending row is not", shape: keyless, history: history{publish("2-30"), insert("1")}, others: expired, want: "1 pending/pending, 2-30 delivered"},
		{name: "a skipped row is", shape: keyless, history: history{publish("1-30"), skip("1")}, logLost: true, others: expired, want: "1 excluded/skipped, 2-30 delivered"},
		{name: "a parked row is", shape: keyless, history: history{publish("1-30"), park("1")}, logLost: true, others: expired, want: "1 parked/parked, 2-30 delivered"},
		{name: "an unverified row explains a surplus", shape: keyless, history: history{takeOver("1"), publish("2-30")}, others: expired, want: "1 unknown/unverified, 2-30 delivered"},
		{name: "a row of a gap does not", shape: keyless, history: history{insert("1"), jump, sealAll, publish("2-30")}, others: expired, want: "1 unknown/gap, 2-30 unknown/unlogged"},
		{
			name: "a row that a recovery has left is not counted", shape: keyless,
			history: history{insert("1"), recoverWith(plan{others: evidence.Absent, leave: "1"}), publish("2-30")},
			logLost: true, others: expired, want: "1 excluded/gap, 2-30 delivered",
		},
	})
}

func TestAuditOfLeftOutRows(t *testing.T) {
	t.Parallel()
	const absent = evidence.Absent
	testVerdicts(t, []verdictCase{
		{name: "they are listed", history: history{leaveOut("1-3"), insert("4")}, logLost: true, others: absent, want: "1-3 excluded/left_out at-start, 4 missing/unlogged"},
		{name: "only their number is known", history: history{leaveOutMany("1 3")}, logLost: true, others: absent, want: "1-3 excluded/left_out at-start"},
		{name: "a lost row lies among them", history: history{leaveOutMany("1 3"), insert("2")}, logLost: true, others: absent, want: "1-3 unknown/left_out"},
		{name: "a row among them has a record", history: history{leaveOutMany("1 3"), insert("2")}, logLost: true, found: "2", others: absent, want: "1-3 excluded/left_out at-start"},
		{name: "a later row's record does not explain a lost one", history: history{leaveOutMany("1 3"), publish("4"), insert("2")}, logLost: true, found: "4", others: absent, want: "1-3 unknown/left_out"},
		{name: "a row among them was read", history: history{leaveOutMany("1 3"), publish("2")}, others: evidence.MayBeGone, want: "1 excluded/left_out at-start, 2 delivered, 3 excluded/left_out at-start"},
		{
			name: "a listed row stays left out beside too many others", history: history{leaveOut("1"), leaveOutMany("2 4"), insert("3")},
			logLost: true, others: absent, want: "1 excluded/left_out at-start, 2-4 unknown/left_out",
		},
		{
			name: "their number is unknown", history: history{bypass("1-3"), apply(evidence.Started{Table: outbox, LeftOut: source.RowSet{Partial: true, MaxID: new(int64(3))}})},
			logLost: true, others: absent, want: "1-3 excluded/left_out at-start",
		},
		{
			name: "they have no bound", history: history{bypass("1-3"), apply(evidence.Started{Table: outbox, LeftOut: source.RowSet{Partial: true}})},
			logLost: true, others: absent, want: "1-3 unknown/left_out",
		},
		{name: "younger rows have their ids", history: history{leaveOut("1-3"), truncate, insert("1-3")}, logLost: true, others: absent, want: "1-3 missing/unlogged"},
		{name: "other rows have their ids", shape: untimed, history: history{leaveOut("1-3"), truncate, insert("1-3")}, logLost: true, others: absent, want: "1-3 unknown/left_out"},
		{name: "fewer rows have their ids", shape: untimed, history: history{leaveOut("1-3"), truncate, insert("1-2"), restart}, logLost: true, others: absent, want: "1-2 unknown/left_out"},
		{name: "a restart keeps their witness", shape: untimed, history: history{leaveOut("1-3"), truncate, insert("1-3"), restart}, logLost: true, others: absent, want: "1-3 unknown/left_out"},
	})
}

func TestAuditOfReusedIDs(t *testing.T) {
	t.Parallel()
	const expired = evidence.MayBeGone
	testVerdicts(t, []verdictCase{
		{name: "the new rows are younger", history: history{publish("1-3"), truncate, insert("1-2")}, logLost: true, others: expired, want: "1-2 missing/unlogged"},
		{name: "only the witness shows it", shape: untimed, history: history{publish("1-3"), truncate, insert("1-3")}, logLost: true, others: expired, want: "1-3 unknown/no_position"},
		{name: "the new rows were read", history: history{publish("1-3"), truncate, publish("1-2")}, logLost: true, others: expired, want: "1-2 delivered"},
		{name: "a new row has a skipped id", history: history{publish("1-3"), skip("1"), truncate, insert("1")}, logLost: true, others: expired, want: "1 missing/unlogged"},
		{name: "a row may have a parked id", shape: untimed, history: history{publish("1-3"), park("1"), truncate, insert("1-2")}, logLost: true, others: expired, want: "1 unknown/parked, 2 unknown/no_position"},
		{name: "a pending row may have a parked id", shape: untimed, history: history{publish("1-3"), park("3"), truncate, insert("3")}, others: expired, want: "3 pending/pending"},
		{name: "the newest row is deleted", shape: untimed, history: history{publish("1-3"), skip("1"), remove("3")}, others: expired, want: "1 excluded/skipped, 2 delivered"},
	})
}

// The audit loads its checkpoint before it lists the rows, so it may list rows that are newer than its tally.
func TestRowThatIsNewerThanTheAuditIsNotMissing(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name          string
		shape         shape
		before, after history // the audit's checkpoint
		want          string
	}{
		{name: "it was read meanwhile", before: history{publish("1-3")}, after: history{publish("4")}, want: "1-4 delivered"},
		{name: "another row was read meanwhile", before: history{publish("1-3"), bypass("4")}, after: history{publish("5")}, want: "1-3 delivered, 4 missing/unlogged, 5 delivered"},
		{name: "its id was read again meanwhile", before: history{publish("1-3")}, after: history{truncate, publish("1")}, want: "1 delivered"},
		{name: "it makes a surplus, and is pending", shape: keyless, before: history{publish("2-30")}, after: history{insert("1")}, want: "1 pending/pending, 2-30 delivered"},
		{name: "it makes a surplus, and was read", shape: keyless, before: history{publish("2-30")}, after: history{publish("1")}, want: "1-30 delivered"},
	} {
		scenario(t, tc.name, tc.shape, tc.before, func(t *testing.T, c *connector) {
			first := c.proof()
			c.do(tc.after...)
			a := c.audit(first, evidence.Cleanup{})
			a.proof = c.proof()
			expect.Equal(t, "verdicts", a.verdicts("", evidence.MayBeGone), tc.want)
		})
	}
}

func TestOnlyAnUnreadRowOfAGapWasPassedOver(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		history history
		want    string
	}{
		{"the gap has every row", history{publish("1-2"), insert("3"), jump, insert("4")}, "3 passed-over"},
		{"another row has bypassed the log", history{publish("1"), passOver("2"), bypass("3")}, "2 passed-over"},
		{"the gap is only in the unread log", history{publish("1"), bypass("2"), suspectInLog}, ""},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			a := c.audit(c.proof(), evidence.Cleanup{})
			expect.Equal(t, "rows", describe(a.rows, func(row evidence.Row) string { return when(a.WasPassedOver(a.proof, row), "passed-over") }), tc.want)
		})
	}
}

func TestDeletedRowsAreInDoubtAfterAGap(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name       string
		history    history
		inDoubt    bool // the events of the last hour
		unexamined bool
	}{
		{"there is no gap", history{publish("1-3"), remove("1")}, false, false},
		{"the table keeps its rows", history{publish("1-3"), passOver("4")}, false, true},
		{"a row was deleted", history{publish("1-3"), remove("1"), passOver("4")}, true, true},
		{"the table has only left-out rows", history{leaveOut("1-3"), passOver("")}, true, true},
		{"the gap is an hour old", history{publish("1-3"), remove("1"), passOver("4"), wait(time.Hour + time.Millisecond)}, true, true},
		{"the gap is older", history{publish("1-3"), remove("1"), passOver("4"), wait(time.Hour + time.Second)}, false, true},
		{"a recovery has closed the gap", history{publish("1-3"), remove("1"), passOver("4"), apply(evidence.GapsClosed{Tables: []string{outbox}})}, false, false},
		{"another table is intact", history{in("other", publish("1")), publish("1-3"), remove("1"), passOver("4")}, true, true},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			p := c.proof()
			tables := c.audit(p, evidence.Cleanup{}).TablesInDoubt(p, time.Now().Add(-time.Hour))
			expect.Equal(t, "tables in doubt", strings.Join(tables, " "), when(tc.inDoubt, outbox))
			expect.Equal(t, "a gap is unexamined", p.HasUnexaminedGap(), tc.unexamined)
		})
	}
}

func TestAuditAfterAMove(t *testing.T) {
	t.Parallel()
	const expired, absent = evidence.MayBeGone, evidence.Absent
	moved := func(more ...step) history { return append(history{publish("1-5"), moveTo("b"), publish("6")}, more...) }
	detour := func(more ...step) history { return append(moved(moveTo("a"), publish("7")), more...) }
	testVerdicts(t, []verdictCase{
		{name: "the new topic lacks the earlier rows", history: moved(), others: absent, want: "1-5 delivered earlier elsewhere, 6 missing/vanished"},
		{name: "it has older records", history: moved(), found: "6", others: evidence.Overdue, want: "1-5 delivered earlier elsewhere"},
		{name: "it would have expired them too", history: moved(), others: expired, want: "1-5 delivered elsewhere, 6 delivered"},
		{name: "an earlier row was updated", history: moved(alter("5")), found: "6", others: absent, want: "1-4 delivered earlier elsewhere, 5 delivered/altered earlier elsewhere"},
		{name: "the move was given up", history: moved(giveUp), found: "6", others: absent, want: "1-5 delivered earlier elsewhere given-up"},
		{name: "an earlier row has bypassed the log", history: history{publish("1"), bypass("2"), publish("3"), moveTo("b")}, others: absent, want: "1 delivered earlier elsewhere, 2 missing/unlogged, 3 delivered earlier elsewhere"},
		{name: "an earlier row was passed over", history: history{publish("1"), passOver("2"), moveTo("b")}, others: absent, want: "1 delivered earlier elsewhere, 2 missing/gap"},
		{name: "a row was pending at the move", history: history{publish("1 3"), insert("2"), moveTo("b"), read}, others: absent, want: "1 delivered earlier elsewhere, 2 missing/vanished, 3 delivered earlier elsewhere"},
		{name: "the table has no keys", shape: keyless, history: moved(), others: absent, want: "1-5 delivered earlier elsewhere, 6 missing/vanished"},
		{name: "only the format has changed", history: history{publish("1-2"), changeFormat}, others: absent, want: "1-2 missing/vanished"},
		{name: "the cluster has changed", history: history{useCluster("x"), restart, publish("1"), useCluster("y"), restart, publish("2")}, others: absent, want: "1 delivered earlier elsewhere, 2 missing/vanished"},
		{name: "the earlier cluster is unknown", history: history{publish("1"), useCluster("y"), restart}, others: absent, want: "1 missing/vanished"},
		{name: "the cluster was recreated at its address", history: history{useCluster("x"), restart, publish("1"), restart, useCluster("x again"), restart}, others: absent, want: "1 missing/vanished"},
		{name: "that of a recovery was", history: history{useCluster("x"), restart, useCluster("y"), insert("1"), recoverWith(plan{}), useCluster("y again"), restart}, others: absent, want: "1 missing/vanished"},
		{name: "a release has published the first rows", history: history{asRelease, publish("1"), moveTo("a"), publish("2"), moveTo("b")}, others: absent, want: "1-2 delivered earlier elsewhere"},
		{name: "an updated row of a move is parked", history: history{publish("1"), alter("1"), park("1"), moveTo("b")}, others: absent, want: "1 parked/parked elsewhere"},
		{name: "Kafka was not searched", history: moved(), others: evidence.NotSearched, want: "1-6 delivered"},
		{name: "a younger row has an earlier row's id", shape: untimed, history: history{publish("1-2"), moveTo("b"), truncate, insert("1-2")}, logLost: true, others: absent, want: "1-2 unknown/no_position elsewhere"},
		{name: "only the command has another topic", history: history{publish("1-2"), configure("b")}, others: absent, want: "1-2 missing/vanished"},
		{name: "another program's rows have moved too", history: history{takeOver("1-2"), publish("3"), moveTo("b")}, others: absent, want: "1-2 unknown/unverified elsewhere, 3 delivered earlier elsewhere"},
		{name: "the period's list replaces a lost tally", history: moved(upgrade), logLost: true, found: "6", others: absent, want: "1-5 delivered earlier elsewhere"},

		{name: "the copy lacks its end", history: moved(), found: "2-3 6", others: absent, want: "1 delivered earlier elsewhere, 4-5 missing/vanished elsewhere"},
		{name: "a copy without integer ids lacks its end", shape: uuids, history: moved(), found: "2-3 6", others: absent, want: "1 delivered earlier elsewhere, 4-5 missing/vanished elsewhere"},
		{name: "a copy without times lacks its end", shape: untimed, history: moved(), found: "2-3 6", others: absent, want: "1 delivered earlier elsewhere, 4-5 missing/vanished elsewhere"},
		{name: "a copy lacks a late commit with a low id", history: history{publish("2-3 1"), moveTo("b")}, found: "2-3", others: absent, want: "1 missing/vanished elsewhere"},
		{name: "a copy has begun late", history: moved(), found: "3-6", others: absent, want: "1-2 delivered earlier elsewhere"},
		{name: "a copy without times has a hole", shape: untimed, history: moved(), found: "2 5-6", others: absent, want: "1-4 delivered earlier elsewhere"},
		{name: "a copy without integer ids has a hole", shape: uuids, history: moved(), found: "2 5-6", others: absent, want: "1-4 delivered earlier elsewhere"},
		{name: "a copy ends with the id 0", shape: untimed, history: history{publish("0-1"), moveTo("b")}, found: "0", others: absent, want: "1 missing/vanished elsewhere"},
		{name: "a copy without keys shows no end", shape: keyless, history: moved(), found: "2-3 6", others: absent, want: "1-5 delivered earlier elsewhere"},
		{name: "retention may explain the copy's end", history: moved(), found: "2-3 6", others: expired, want: "1-5 delivered elsewhere"},

		{name: "the connector has come back", history: detour(), others: expired, want: "1-5 delivered, 6 missing/vanished elsewhere, 7 delivered"},
		{name: "the first topic has lost rows too", history: detour(), found: "6-7", others: absent, want: "1-5 missing/vanished"},
		{name: "the detour was given up", history: detour(giveUp), found: "1-5 7", others: absent, want: "6 excluded/missing"},
		{name: "a later move has returned to the detour's topic", history: detour(moveTo("b"), publish("8"), moveTo("c")), found: "1-5 7-8", others: expired, want: "6 delivered elsewhere"},
	})
}

func TestAuditFollowsTheLossNote(t *testing.T) {
	t.Parallel()
	const expired = evidence.MayBeGone
	testVerdicts(t, []verdictCase{
		{name: "a lost record looks expired", history: history{publish("1-3"), lose("2"), reloadLosses}, others: expired, want: "1 delivered, 2 missing/vanished, 3 delivered"},
		{name: "it looks compacted", history: history{publish("1"), lose("1")}, others: evidence.Superseded, want: "1 missing/vanished"},
		{name: "it was given up", history: history{publish("1-2"), lose("2"), giveUp, reloadLosses}, others: evidence.Absent, want: "1 missing/vanished, 2 excluded/missing"},
		{name: "it was given up and lost again", history: history{publish("1"), lose("1"), giveUp, lose("1")}, others: expired, want: "1 missing/vanished"},
		{name: "another table has lost the id", history: history{publish("1"), in("other", publish("1"), lose("1"))}, others: expired, want: "1 delivered"},
		{name: "a younger row has the id", history: history{publish("1"), lose("1"), truncate, publish("1")}, others: expired, want: "1 delivered"},
		{name: "Kafka was not searched", history: history{publish("1"), lose("1")}, others: evidence.NotSearched, want: "1 delivered"},
		{name: "the tally knows nothing of it", history: history{publish("1"), lose("1"), giveUp, upgrade}, logLost: true, others: expired, want: "1 unknown/no_position"},
		{name: "a pending row has the id", shape: untimed, history: history{publish("1"), lose("1"), truncate, insert("1")}, others: evidence.Superseded, want: "1 delivered"},
		{name: "an unread row has an id that was given up", history: history{bypass("1"), lose("1"), giveUp}, others: expired, want: "1 missing/unlogged"},
	})
}

// Purging has deleted the later rows, the witness among them. The table looks as if it had been truncated.
func TestKeptRowIsNotTakenForANewOne(t *testing.T) {
	t.Parallel()
	kept := func(more ...step) history {
		return append(history{publish("1-3"), lose("1"), remove("2-3"), giveUp}, more...)
	}
	testVerdicts(t, []verdictCase{
		{name: "its creation time shows that it is old", history: kept(), logLost: true, others: evidence.MayBeGone, want: "1 excluded/missing"},
		{name: "nothing shows that", shape: untimed, history: kept(), logLost: true, others: evidence.MayBeGone, want: "1 unknown/no_position"},
		{name: "the ids have gone on", shape: untimed, history: kept(insert("4")), logLost: true, others: evidence.MayBeGone, want: "1 excluded/missing, 4 missing/unlogged"},
		{name: "the ids have passed the witness again", shape: untimed, history: kept(insert("3-4")), logLost: true, found: "3-4", others: evidence.MayBeGone, want: "1 unknown/no_position"},
		{name: "it is in a gap", history: kept(jump), logLost: true, others: evidence.MayBeGone, want: "1 unknown/gap"},
	})

	manyLost := func(pause time.Duration) history {
		return history{publish("2-2002/2"), lose("2-2002/2"), giveUp, wait(pause), publish("2004"), remove("4-2004/2")}
	}
	bounded := func(pause time.Duration) history {
		return history{publish("1-3"), unlistable, moveTo("b"), wait(pause), publish("4"), remove("2-4")}
	}
	testVerdicts(t, []verdictCase{
		{name: "its period ended an hour before the last commit", history: bounded(time.Hour - time.Second), logLost: true, others: evidence.MayBeGone, want: "1 delivered assumed elsewhere"},
		{name: "its period ended later", history: bounded(time.Hour - 2*time.Second), logLost: true, others: evidence.MayBeGone, want: "1 unknown/no_position elsewhere"},
		{name: "its loss has only bounds, and is older in every zone", history: manyLost(28*time.Hour - time.Second), logLost: true, others: evidence.MayBeGone, want: "2 excluded/missing"},
		{name: "that loss may be younger", history: manyLost(28*time.Hour - 2*time.Second), logLost: true, others: evidence.MayBeGone, want: "2 unknown/no_position"},
	})
}

func TestAutomaticRecoveryIgnoresKnownLosses(t *testing.T) {
	t.Parallel()
	h := history{publish("1-2"), lose("1"), moveTo("b"), publish("3"), moveTo("a")}
	scenario(t, "a loss and a detour", serial, h, func(t *testing.T, c *connector) {
		p := c.proofWithoutLog()
		p.Consult(func() *evidence.Losses { return c.losses }, false)
		a := c.audit(p, evidence.Cleanup{})
		expect.Equal(t, "verdicts", a.verdicts("", evidence.Absent), "1 delivered earlier, 2 missing/vanished, 3 delivered earlier elsewhere")
		expect.Equal(t, "delivered rows", describe(a.rows, func(row evidence.Row) string { return when(a.IsDelivered(p, row, evidence.Absent), "yes") }), "1 yes, 3 yes")
	})
}

func TestAuditOffersWhatItsRowsAreKeptFor(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name          string
		history       history
		found         string
		some, allRows string // the offers, if the audit has some rows or all
	}{
		{"rows of a move lack records", history{publish("1-2"), moveTo("b")}, "", "move", "move"},
		{"they have records", history{publish("1-2"), moveTo("b")}, "1-2", "", ""},
		{"only a skipped one has none", history{publish("1-2"), skip("1"), moveTo("b")}, "2", "", ""},
		{"the copy lacks its end", history{publish("1-3"), moveTo("b")}, "2", "missing move", "missing move"},
		{"a missing row precedes a delivered one", history{publish("2-3 1"), moveTo("b")}, "3", "missing move", "missing move"},
		{"one of them is parked", history{publish("1-2"), park("1"), moveTo("b")}, "", "parked move", "parked move"},
		{"a lost row is in the table", history{publish("1-2"), lose("1")}, "2", "missing loss", "missing loss"},
		{"it is gone", history{publish("1-2"), lose("1"), remove("1")}, "2", "", "missing loss"},
		{"it was given up", history{publish("1-2"), lose("1"), giveUp}, "2", "", ""},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			a := c.audit(c.proof(), evidence.Cleanup{})
			a.verdicts(tc.found, evidence.Absent)
			expect.Equal(t, "offers for some rows", kindsOf(a.Offers(a.proof, false)), tc.some)
			expect.Equal(t, "offers for all rows", kindsOf(a.Offers(a.proof, true)), tc.allRows)
		})
	}
}

func TestRecordWithAnotherValue(t *testing.T) {
	t.Parallel()
	recovered := recoverWith(plan{found: "1-2"})
	for _, tc := range []struct {
		name              string
		shape             shape
		history           history
		logLost, hasEqual bool
		want              string // the rows whose record is accepted
	}{
		{name: "nothing has changed", history: history{publish("1")}},
		{name: "only the topic has changed", history: history{publish("1"), moveTo("b")}},
		{name: "the format has changed", history: history{publish("1"), changeFormat, publish("2")}, want: "1 earlier"},
		{name: "the log was lost since", history: history{publish("1"), changeFormat}, logLost: true, want: "1 earlier"},
		{name: "the row was updated", history: history{publish("1-2"), alter("1"), changeFormat}, want: "2 earlier"},
		{name: "a lost row may have its id", shape: untimed, history: history{publish("1"), changeFormat, truncate, insert("1")}, logLost: true},
		{name: "a later row was deleted", shape: untimed, history: history{publish("1-2"), changeFormat, remove("2")}, want: "1 earlier"},
		{name: "another program has published it", history: history{takeOver("1"), publish("2")}, want: "1 accepted"},
		{name: "the connector has read it before a takeover", history: history{publish("1"), takeOver("")}},
		{name: "both have published it", history: history{publish("1"), takeOver("")}, hasEqual: true, want: "1 accepted"},
		{name: "an equal record excuses nothing else", history: history{publish("1")}, hasEqual: true},
		{name: "a recovery has found the other program's record", history: history{takeOver("1"), publish("2"), recovered}, want: "1 accepted"},
		{name: "a lost row may have the other program's id", shape: untimed, history: history{takeOver("1"), publish("2"), truncate, insert("1-2")}, logLost: true},
		{name: "the payload was converted", history: history{publish("1"), usePayload("jsonb"), restart, publish("2")}, want: "1 earlier"},
		{name: "the connector has yet to see that", history: history{publish("1"), usePayload("jsonb")}, want: "1 earlier"},
		{name: "it was converted back to json", history: history{publish("1"), usePayload("jsonb"), restart, publish("2"), usePayload("json"), moveTo("b"), publish("3"), moveTo("a")}, want: "1-2 earlier"},
		{name: "it was converted back to jsonb", history: history{usePayload("jsonb"), restart, publish("1"), usePayload("json"), restart, publish("2"), usePayload("jsonb"), restart}, want: "2 earlier"},
		{name: "a move has followed that recovery", history: history{takeOver("1"), publish("2"), recovered, moveTo("b")}, want: "1 accepted"},
		{name: "an unread row is within the format's bounds", history: history{publish("1 3"), unlistable, changeFormat, backdate("2", time.Hour)}, logLost: true, want: "1 earlier, 3 earlier"},
		{name: "a younger row has an id within them", history: history{publish("1"), unlistable, changeFormat, rewrite(func(t *ledger.Table) { t.Periods[0].Rows.MaxCreated = time.Time{} }), truncate, insert("1")}, logLost: true},
		{name: "the connector has yet to see it converted back", history: history{usePayload("text"), restart, publish("1"), usePayload("json"), restart, usePayload("text")}, want: "1 earlier"},
		{name: "the position shows that no row was lost", shape: untimed, history: history{takeOver("1"), publish("2"), remove("2"), bypass("2")}, want: "1 accepted"},
		{name: "its creation time shows that it is old", history: history{takeOver("1"), publish("2-3"), remove("3")}, logLost: true, want: "1 accepted"},
		{name: "the witness shows that it is old", shape: untimed, history: history{takeOver("1"), publish("2")}, logLost: true, want: "1 accepted"},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			p := c.proof()
			if tc.logLost {
				p = c.proofWithoutLog()
			}
			a := c.audit(p, evidence.Cleanup{})
			got := describe(a.rows, func(row evidence.Row) string {
				accepted, earlier := a.Accepts(p, row, time.Now(), tc.hasEqual)
				return when(accepted && !earlier, "accepted") + when(earlier, "earlier")
			})
			expect.Equal(t, "rows", got, tc.want)
		})
	}
}

// A release records no settings, so its move looks like the loss of the oldest records.
func TestOnlyAReleaseMayHaveMovedUnnoticed(t *testing.T) {
	t.Parallel()
	const zoneMargin = 27 * time.Hour
	for _, tc := range []struct {
		name         string
		history      history
		found        string
		oldestRecord time.Duration // after the creation of row 1
		want         bool
	}{
		{"the rows precede the oldest record", history{asRelease, publish("1-2"), moveTo("a")}, "", time.Hour, true},
		{"a time zone may explain that they do not", history{asRelease, publish("1-2"), moveTo("a")}, "", -zoneMargin, true},
		{"the topic has older records", history{asRelease, publish("1-2"), moveTo("a")}, "", -zoneMargin - time.Second, false},
		{"no record is missing", history{asRelease, publish("1-2"), moveTo("a")}, "1-2", time.Hour, false},
		{"a row with known settings is missing too", history{asRelease, publish("2"), moveTo("a"), publish("1")}, "", time.Hour, false},
		{"purging has seen the loss", history{asRelease, publish("1-2"), moveTo("a"), lose("1")}, "", time.Hour, false},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			a := c.audit(c.proof(), evidence.Cleanup{})
			a.verdicts(tc.found, evidence.Absent)
			expect.Equal(t, "a move is possible", !a.MovedAt(a.rows[0].Created.Add(tc.oldestRecord)).IsZero(), tc.want)
		})
	}
}

// Overdue, Superseded and Hidden each show less than a plain absence.
func TestAuditWeighsWhatKafkaShows(t *testing.T) {
	t.Parallel()
	const absent, overdue = evidence.Absent, evidence.Overdue
	settled := func(more ...step) history {
		return append(history{publish("1"), upgrade, publish("2"), wait(time.Hour), publish("3")}, more...)
	}
	testVerdicts(t, []verdictCase{
		{name: "an overdue row precedes the position", history: history{publish("1"), upgrade}, others: overdue, want: "1 delivered"},
		{name: "it is in a gap", history: history{publish("1"), upgrade, jump}, others: overdue, want: "1 missing/gap"},
		{name: "it is unverified", history: history{takeOver("1")}, others: overdue, want: "1 missing/unverified"},
		{name: "it may be a surplus", shape: keyless, history: history{bypass("1"), publish("2-30")}, found: "2-30", others: overdue, want: "1 missing/unlogged"},
		{name: "it is assumed to have been read", history: settled(), logLost: true, found: "2-3", others: overdue, want: "1 delivered assumed"},
		{name: "such a row is absent", history: settled(), found: "2-3", others: absent, want: "1 missing/vanished"},
		{name: "a gap ends that assumption", history: settled(jump), others: absent, want: "1 missing/gap, 2-3 missing/vanished"},
		{name: "an open transaction may hide a record", history: history{publish("1")}, others: evidence.Hidden, want: "1 pending/pending"},
		{name: "nothing will end that transaction", history: history{publish("1"), insert("2")}, logLost: true, others: evidence.Hidden, want: "1 delivered, 2 missing/unlogged"},
		{name: "an unread row may have been sent and compacted", history: history{insert("1")}, logLost: true, others: evidence.Superseded, want: "1 unknown/no_position"},
	})
}

func TestRowThatMayBeParkedHasNotVanished(t *testing.T) {
	t.Parallel()
	scenario(t, "its letter has expired", serial, history{publish("1"), loseLetter}, func(t *testing.T, c *connector) {
		got := c.audit(c.proof(), evidence.Cleanup{}).verdicts("", evidence.Absent)
		expect.Lacks(t, "verdict", got, "vanished")
		expect.Lacks(t, "verdict", got, "delivered")
	})
}

func TestAuditOfRowsThatAnExclusionOnlyMayHave(t *testing.T) {
	t.Parallel()
	const expired = evidence.MayBeGone
	widen := rewrite(func(t *ledger.Table) { t.Exclusions[0].Rows = ledger.BoundsOf(&t.Exclusions[0].Rows) })
	purged := func(last step) history {
		return history{publish(sparse), wait(time.Hour), publish("201"), remove("2"), last}
	}
	testVerdicts(t, []verdictCase{
		{name: "a read row may have been skipped", history: history{publish("1-3"), skip("2"), widen}, logLost: true, others: expired, want: "1-2 excluded/skipped, 3 delivered"},
		{name: "a lost row is not taken for skipped", history: history{publish("2"), skip("2"), widen, insert("1")}, logLost: true, others: expired, want: "1 unknown/skipped, 2 excluded/skipped"},
		{name: "a row may have a left-out id", history: history{leaveOut("1"), truncate, insert("1"), upgrade}, logLost: true, others: expired, want: "1 unknown/no_position"},
		{name: "a settled row is older than the ledger", history: purged(takeOver("")), found: "6-201", others: expired, want: "4 unknown/unverified"},
		{name: "that is said of any row", history: purged(apply(evidence.TakenOver{})), found: "6-201", others: expired, want: "4 delivered assumed"},
		{name: "a row filter may have left out any of them", shape: keyless, history: history{filtered, restart, bypass("1"), publish("2-30"), byID, restart, publish("31")}, found: "1-30", others: expired, want: "31 delivered"},
	})
}

func TestMoveOfAReleaseToAnEmptyTopicFollowsTheLastCommit(t *testing.T) {
	t.Parallel()
	scenario(t, "one row", serial, history{asRelease, publish("1"), moveTo("a")}, func(t *testing.T, c *connector) {
		a := c.audit(c.proof(), evidence.Cleanup{})
		a.verdicts("", evidence.Absent)
		expect.Equal(t, "the time of the move", a.MovedAt(time.Time{}), time.Now().UTC().Add(time.Millisecond))
	})
}

func TestRecentRowsAreTheLastReadOnesAndAllLater(t *testing.T) {
	t.Parallel()
	scenario(t, "five were read", serial, history{publish("1-5"), insert("6")}, func(t *testing.T, c *connector) {
		a := c.audit(c.proof(), evidence.Cleanup{})
		for rows, want := range map[int64]string{2: "4-6 recent", 5: "1-6 recent"} {
			recent := a.RecentRows(c.table, rows)
			expect.Equal(t, "rows", c.describe(func(row database.Listed) string { return when(selects(recent, row), "recent") }), want)
			expect.Equal(t, "the selection has no ranges", recent.Ranges == nil, rows == 5)
		}
	})
}

func TestLocatorFindsRowsAmongThoseOfTheirCommitTime(t *testing.T) {
	t.Parallel()
	for name, s := range map[string]shape{"ids": serial, "no keys": keyless} {
		scenario(t, name, s, history{publish("1-4")}, func(t *testing.T, c *connector) {
			a := c.audit(c.proof(), evidence.Cleanup{})
			locator := a.NewLocator()
			locator.Add(a.rows[1])
			locator.Add(a.rows[2])
			shares, ok := locator.Shares()
			require.Equal(t, "the shares are known", ok, s == serial)
			if ok {
				require.Equal(t, "shares", len(shares), 1)
				expect.Equal(t, "the fractions", [2]float64{shares[0].From, shares[0].To}, [2]float64{0.25, 0.75})
			}
		})
	}
}

func TestCommitTimesShowWhichRowsOfATableWithoutKeysWereNotRead(t *testing.T) {
	t.Parallel()
	for want, known := range map[string]bool{"missing/unlogged": true, "unknown/no_position": false} {
		scenario(t, want, keyless, history{publish("1-2"), truncate, insert("3")}, func(t *testing.T, c *connector) {
			p, row := c.proofWithoutLog(), c.rowOf(c.rows[0])
			a := evidence.NewAudit(p, evidence.Cleanup{})
			a.ByCommit = func(evidence.Row) bool { return known }
			a.AddRow(&row, &c.log[2])
			expect.Equal(t, "verdict", label(a.VerdictFor(p, row, evidence.MayBeGone)), want)
		})
	}
}

// Only the time of its record tells such a row from a later one.
func TestAnotherProgramsRecordMayFollowTheTakeoverByAMinute(t *testing.T) {
	t.Parallel()
	scenario(t, "the rows have no bounds", keyless, history{bypass("1"), apply(evidence.TakenOver{})}, func(t *testing.T, c *connector) {
		a := c.audit(c.proof(), evidence.Cleanup{})
		for after, want := range map[time.Duration]bool{time.Minute: true, time.Minute + time.Millisecond: false} {
			accepted, _ := a.Accepts(a.proof, a.rows[0], time.Now().Add(after), false)
			expect.Equal(t, "a record is accepted after "+after.String(), accepted, want)
		}
	})
}

func TestAuditReportsTheOtherSettingsOfAnyTable(t *testing.T) {
	t.Parallel()
	scenario(t, "only the first has them", serial, history{publish("1"), moveTo("b"), configure("a"), in("recent")}, func(t *testing.T, c *connector) {
		p := c.proof()
		got := c.audit(p, evidence.Cleanup{}).OtherSettings(p)
		expect.Equal(t, "the place differs", got.OtherPlace, true)
		expect.Equal(t, "the settings are outdated", got.Outdated, true)
	})
}

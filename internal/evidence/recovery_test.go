package evidence_test

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// A plan says what a recovery finds, and what its operator chooses.
type plan struct {
	rules       evidence.RecoveryRules
	automatic   bool
	found       string          // the rows that have a record
	others      evidence.Record // what Kafka shows about the others
	inLog       string          // the rows that the log still has
	leave       string          // the missing or unknown rows that stay unpublished
	interrupted bool            // the recovery ends before it has published a row
}

// recovery is a Recovery of the current table.
type recovery struct {
	*evidence.Recovery
	plan
	c    *connector
	rows []evidence.Row // all of them
	rest []evidence.Row // those without a record

	toPublish []source.Row
}

func (c *connector) newRecovery(p plan) *recovery {
	proof, examined := c.proofWithoutLog(), c.losses
	reloadLosses(c) // the recovery has a copy of its own
	proof.Consult(func() *evidence.Losses { return examined }, !p.automatic)
	a := evidence.NewAudit(proof, evidence.Cleanup{})
	a.AddTable(c.table)
	return &recovery{Recovery: evidence.NewRecovery(a, p.rules), plan: p, c: c}
}

func (r *recovery) add(listed database.Listed, inLog bool) {
	row := r.c.rowOf(listed)
	if inLog {
		r.AddLogRow(&row, &listed.Row)
	} else {
		r.AddRow(&row, &listed)
	}
	r.rows = append(r.rows, row)
}

// recovery returns one that has compared all rows with Kafka.
func (c *connector) recovery(p plan) *recovery {
	r := c.newRecovery(p)
	for _, listed := range c.rowsOf(c.table) {
		r.add(listed, slices.Contains(numbers(p.inLog), int(listed.Rank)))
	}
	r.rest = withoutRecord(r.rows, p.found, r.Found)
	return r
}

func (r *recovery) fateOf(row evidence.Row, f evidence.Finding) evidence.Fate {
	left := slices.Contains(numbers(r.leave), int(row.Rank))
	switch {
	case left && f.Status == evidence.Missing:
		return evidence.ExcludedAsGap
	case left:
		return evidence.ExcludedAsUnverified
	case f.Status == evidence.Missing, f.Status == evidence.Unknown, f.Status == evidence.Pending:
		return evidence.Published
	case f.Reason == evidence.ReasonLeftOut && r.rules.PublishLeftOut:
		return evidence.Published
	}
	return evidence.Unchanged
}

func (r *recovery) settle() {
	for _, row := range r.rest {
		f := r.Examine(row, r.others)
		fate := r.fateOf(row, f)
		r.Settle(row, f, fate)
		if fate == evidence.Published {
			published := r.c.selected(fmt.Sprint(row.Rank))[0].Row
			published.Tx = &source.Tx{CommitAt: time.Now().Add(time.Second)}
			r.toPublish = append(r.toPublish, published)
		}
	}
}

// finish publishes the missing rows, and leaves the connector at the end of the log.
func (r *recovery) finish() {
	c := r.c
	state := c.state()
	state.Apply(r.Result("recovered"))
	if !r.interrupted {
		state.Apply(evidence.GapsClosed{Tables: []string{outbox}}, r.Finished())
		c.losses.Settle(r.Recovery)
	}
	c.position = len(c.log)
	c.saved.Position = c.at()
	state.SaveTo(&c.saved, nil)

	// A recovery's engine records no settings.
	c.recorder = evidence.NewRecorder(evidence.RecorderConfig{
		Counted: c.counted, Validated: func() []*source.Table { return c.tables }, Today: c.today(), Recovering: true, Log: c.logger(),
	})
	c.recorder.Load(c.saved, false)
	c.resume()
	if !r.interrupted {
		c.log = append(c.log, r.toPublish...)
		read(c)
	}
}

func recoverWith(p plan) step {
	return func(c *connector) {
		r := c.recovery(p)
		r.settle()
		r.finish()
	}
}

func idsOf(ids ...string) evidence.RowIDs {
	set := evidence.RowIDs{}
	for _, id := range ids {
		set.Add(outbox, []byte(id))
	}
	return set
}

func TestRecoveryExaminesARow(t *testing.T) {
	t.Parallel()
	type rules = evidence.RecoveryRules
	const expired, absent = evidence.MayBeGone, evidence.Absent
	for _, tc := range []struct {
		name    string
		shape   shape
		history history
		plan    plan
		want    string
	}{
		{"it was lost with the log", serial, history{publish("1"), insert("2")}, plan{others: expired}, "1 delivered, 2 missing/unlogged never-read"},
		{"the log still has it", serial, history{publish("1"), insert("2")}, plan{others: expired, inLog: "2"}, "1 delivered, 2 pending/pending never-read"},
		{"it was passed over", serial, history{publish("1"), passOver("2")}, plan{others: expired}, "1 delivered, 2 missing/gap in-gap never-read"},
		{"it has an id that was read", serial, history{publish("1"), truncate, insert("1")}, plan{others: expired}, "1 missing/unlogged reused"},
		{"it may have such an id", untimed, history{publish("1"), truncate, insert("1")}, plan{others: expired}, "1 unknown/no_position reused"},
		{"nothing shows whether it was read", serial, history{publish("1"), upgrade}, plan{others: expired}, "1 unknown/no_position"},
		{"a complete log lacks it", serial, history{publish("1"), upgrade}, plan{rules: rules{Complete: true}, others: expired}, "1 delivered"},
		{"a restore has kept a skipped and a parked row", serial, history{publish("1-6"), skip("1"), park("2"), remove("5-6")}, plan{found: "3-4", others: absent}, "1 excluded/skipped, 2 parked/parked"},
		{"no later row shows that it is the skipped one", serial, history{publish("1-6"), skip("4"), remove("5-6")}, plan{found: "1-3", others: absent}, "4 unknown/skipped reused"},
		{"it has an old dead letter", serial, history{publish("1-2")}, plan{rules: rules{OldDeadLetters: idsOf("1")}, others: absent}, "1 excluded/skipped, 2 missing/vanished"},
		{
			"its letter was superseded", serial, history{publish("1"), insert("2-4"), park("1-4")},
			plan{rules: rules{Superseded: idsOf("1", "2", "3")}, others: absent, inLog: "3"},
			"1 parked/parked, 2 missing/unlogged never-read, 3 pending/pending never-read, 4 parked/parked never-read",
		},
		{
			"the log has it, and its letter was superseded", serial, history{upgrade, insert("1"), park("1")},
			plan{rules: rules{Superseded: idsOf("1")}, others: absent, inLog: "1"}, "1 pending/pending",
		},
		{"only the oldest rows can have been left out", serial, history{takeOver("1-4"), upgrade}, plan{found: "3", others: absent}, "1-2 unknown/left_out, 4 missing/unverified"},
		{"it precedes the last of the delivered rows", serial, history{takeOver("1-3"), upgrade}, plan{found: "1 3", others: absent}, "2 unknown/left_out"},
		{"no row was delivered", serial, history{takeOver("1-2"), upgrade}, plan{others: absent}, "1-2 unknown/left_out"},
		{"the delivered row has the rank 0", serial, history{takeOver("0-1"), upgrade}, plan{found: "0", others: absent}, "1 missing/unverified"},
		{"the log has it, and it has an id that was read", serial, history{publish("1"), truncate, insert("1")}, plan{others: absent, inLog: "1"}, "1 pending/pending reused"},
		{"the log has a row with the id of a lost one", untimed, history{publish("1"), lose("1")}, plan{others: evidence.Superseded, inLog: "1"}, "1 delivered"},
		{"the recovery has another cluster", serial, history{useCluster("x"), restart, publish("1"), useCluster("y")}, plan{others: absent}, "1 delivered earlier elsewhere"},
		{"its topic is a copy that lacks its end", serial, history{publish("1-2"), configure("b")}, plan{found: "1", others: absent}, "2 missing/vanished elsewhere"},
		{"an old dead letter has an unread row", serial, history{insert("1")}, plan{rules: rules{OldDeadLetters: idsOf("1")}, others: absent}, "1 excluded/skipped never-read"},
		{"only a row of the log was delivered", serial, history{takeOver("1-2"), upgrade}, plan{found: "1", inLog: "1", others: absent}, "2 unknown/left_out"},
		{"a filter may have left out any row", serial, history{takeOver("1-2"), upgrade}, plan{rules: rules{Filtered: true}, found: "1", others: absent}, "2 unknown/left_out"},
		{"nothing else explains its absence", serial, history{takeOver("1-2"), upgrade}, plan{rules: rules{Complete: true}, found: "1", others: absent}, "2 unknown/left_out"},
		{"the recovery has another topic", serial, history{publish("1"), insert("2"), configure("b")}, plan{others: absent}, "1 delivered earlier elsewhere, 2 missing/unlogged never-read"},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			r := c.recovery(tc.plan)
			got := describe(r.rest, func(row evidence.Row) string {
				f := r.Examine(row, r.others)
				expect.Equal(t, "the row follows the checkpoint", r.FollowsCheckpoint(row), f.NeverRead())
				return words(label(f.Verdict), when(f.InGap(), "in-gap"), when(f.NeverRead(), "never-read"), when(f.IDReused(), "reused"))
			})
			expect.Equal(t, "findings", got, tc.want)
		})
	}
}

func TestRowThatTiesWithADeliveredOneMayHaveBeenLeftOut(t *testing.T) {
	t.Parallel()
	scenario(t, "equal ranks", serial, history{takeOver("1-2"), upgrade}, func(t *testing.T, c *connector) {
		r := c.recovery(plan{found: "1"})
		tied := r.rest[0]
		tied.Rank = 1
		expect.Equal(t, "finding", label(r.Examine(tied, evidence.Absent).Verdict), "unknown/left_out")
	})
}

// Afterwards all records expire and the log is lost again, so that the verdicts show only what the recovery has saved.
func TestStateAfterARecovery(t *testing.T) {
	t.Parallel()
	type rules = evidence.RecoveryRules
	const expired, absent = evidence.MayBeGone, evidence.Absent
	leaving := func(rows string) step { return recoverWith(plan{others: expired, leave: rows}) }
	recovered := leaving("")
	cases := []verdictCase{
		{name: "the lost rows were published", history: history{publish("1-2"), insert("3"), recoverWith(plan{found: "1", others: expired})}, want: "1-3 delivered"},
		{name: "a later row is lost", history: history{publish("1"), insert("2"), recovered, insert("3")}, want: "1-2 delivered, 3 missing/unlogged"},
		{name: "it was interrupted", history: history{publish("1"), passOver("2"), recoverWith(plan{others: expired, interrupted: true})}, want: "1 delivered, 2 missing/gap"},
		{name: "a missing row was left", history: history{publish("1"), passOver("2-3"), leaving("2")}, want: "1 delivered, 2 excluded/gap, 3 delivered"},
		{name: "it stays so in the next recovery", history: history{publish("1"), insert("2"), leaving("2"), recovered}, want: "1 delivered, 2 excluded/gap"},
		{name: "it has got a record since", history: history{publish("1"), insert("2"), leaving("2"), recoverWith(plan{found: "1-2"})}, want: "1-2 delivered"},
		{name: "a younger row has its id", history: history{insert("1"), leaving("1"), truncate, insert("1")}, want: "1 missing/unlogged"},
		{name: "an unknown row was left", history: history{takeOver("1-2"), leaving("1")}, want: "1 excluded/unverified, 2 delivered"},
		{name: "that stays so too", history: history{takeOver("1-2"), leaving("1"), recovered}, want: "1 excluded/unverified, 2 delivered"},
		{name: "another program's rows were found", history: history{takeOver("1-2"), recoverWith(plan{found: "1-2"})}, want: "1-2 delivered"},
		{name: "rows are skipped and parked", history: history{publish("1-3"), skip("1"), park("2"), recovered}, want: "1 excluded/skipped, 2 parked/parked, 3 delivered"},
		{name: "the parked row was released", history: history{publish("1-2"), park("1"), recovered, func(c *connector) { c.parked = nil }}, want: "1-2 delivered"},
		{name: "a skipped row still counts as read", shape: keyless, history: history{publish("1-30"), skip("1"), recovered}, want: "1 excluded/skipped, 2-30 delivered"},
		{name: "an old dead letter becomes a skip", history: history{publish("1-2"), recoverWith(plan{rules: rules{OldDeadLetters: idsOf("1")}, others: expired})}, want: "1 excluded/skipped, 2 delivered"},
		{name: "left-out rows stay so", history: history{leaveOut("1-2"), publish("3"), recovered}, want: "1-2 excluded/left_out at-start, 3 delivered"},
		{name: "they were published on request", history: history{leaveOut("1-2"), recoverWith(plan{rules: rules{PublishLeftOut: true}, found: "1", others: absent})}, want: "1-2 delivered"},
		{name: "another relay has published one", shape: keyless, history: history{leaveOut("1"), publish("2-30"), recoverWith(plan{found: "1-30"})}, want: "1 excluded/left_out at-start, 2-30 delivered"},
		{name: "a row within their bounds has a record", history: history{leaveOutMany("1 3"), insert("2"), recoverWith(plan{found: "2", others: absent})}, want: "1 unknown/left_out, 2 delivered, 3 unknown/left_out"},
		{name: "some of them have made way for new rows", history: history{leaveOut("1-2"), remove("1"), insert("1"), recovered}, want: "1 delivered, 2 excluded/left_out at-start"},
		{name: "the ids were used again since", shape: untimed, history: history{publish("1-2"), recovered, truncate, insert("1-2")}, want: "1-2 unknown/no_position"},
	}
	for i := range cases {
		cases[i].logLost, cases[i].others = true, expired
	}
	testVerdicts(t, cases)
}

func TestPurgingAfterARecovery(t *testing.T) {
	t.Parallel()
	const expired = evidence.MayBeGone
	recovered := recoverWith(plan{others: expired})
	for _, tc := range []struct {
		name    string
		history history
		want    string
	}{
		{"the gap is closed", history{publish("1"), passOver("2"), recovered}, "1-2 delivered"},
		{"the gap stays until its rows are published", history{publish("1"), insert("2"), jump, sealAll, recoverWith(plan{others: expired, interrupted: true})}, "1 unknown/gap, 2 missing/gap"},
		{"unverified rows are accounted for", history{takeOver("1"), recovered}, "1 delivered"},
		{"a table without a ledger gets one", history{publish("1"), func(c *connector) { c.recorder.Reset() }, recoverWith(plan{found: "1", interrupted: true})}, "1 delivered"},
		{"new rows have replaced all left-out ones", history{leaveOut("1-2"), truncate, insert("1-2"), recovered}, "1-2 delivered"},
		{"new rows have replaced some", history{leaveOut("1-2"), remove("1"), insert("1"), recovered}, "1 excluded/left_out, 2 excluded/left_out at-start"},
		{"a left-out row is restored later", history{leaveOut("1"), truncate, publish("2"), recovered, backdate("1", time.Hour)}, "1 excluded/left_out at-start, 2 delivered"},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			expect.Equal(t, "statuses", c.statuses(), tc.want)
		})
	}
}

func TestRecoverySettlesOnlyWhatHasARecordHere(t *testing.T) {
	t.Parallel()
	const expired, absent = evidence.MayBeGone, evidence.Absent
	lost := history{publish("1-3"), lose("1-2")}
	moved := history{publish("1-2"), moveTo("b")}
	detour := history{publish("1"), moveTo("b"), publish("2-3"), moveTo("a")}
	boundedDetour := func(pause time.Duration) history {
		return history{publish("1"), wait(pause), publish("2"), unlistable, moveTo("b"), publish("3"), moveTo("a")}
	}
	for _, tc := range []struct {
		name    string
		history history
		plan    plan
		want    string // the offers afterwards
	}{
		{"lost rows are published", lost, plan{others: expired}, ""},
		{"lost rows have records again", lost, plan{found: "1-3"}, ""},
		{"a lost row is left", lost, plan{others: expired, leave: "1"}, "missing loss"},
		{"a lost row is skipped by now", append(lost[:2:2], skip("1")), plan{others: expired}, ""},
		{"the recovery of a loss is automatic", lost, plan{others: expired, automatic: true}, "missing loss"},
		{"an automatic recovery finds their records", lost, plan{found: "1-3", automatic: true}, "missing loss"},
		{"the recovery of a loss has another topic", append(lost[:2:2], configure("b")), plan{others: absent}, "move, missing loss"},
		{"the loss is in a table that is not recovered", history{in("other", publish("1"), lose("1"))}, plan{}, "missing loss"},
		{"the rows of a move have records", moved, plan{found: "1-2"}, ""},
		{"the first of them has none", moved, plan{found: "2", others: expired}, "move"},
		{"the last of them has none", moved, plan{found: "1", others: expired}, "move"},
		{"only a skipped one has none", append(moved[:2:2], skip("1")), plan{found: "2", others: expired}, ""},
		{"an earlier recovery has left one as unverified", history{takeOver("1"), publish("2"), recoverWith(plan{others: expired, leave: "1"}), moveTo("b")}, plan{found: "2", others: expired}, "move"},
		{"an automatic recovery finds them", moved, plan{found: "1-2", automatic: true}, "move"},
		{"the recovery itself moves, and finds all records", history{publish("1-2"), configure("b")}, plan{found: "1-2"}, ""},
		{"the recovery itself moves, and finds some", history{publish("1-2"), configure("b")}, plan{found: "2", others: absent}, "move"},
		{"the rows of a detour are published", detour, plan{others: expired}, ""},
		{"one of them is left", detour, plan{others: expired, leave: "2"}, "missing move"},
		{"a row of the two hours before a detour has no record", boundedDetour(2*time.Hour - time.Second), plan{found: "2", others: expired}, "missing move"},
		{"only an older row has none", boundedDetour(2 * time.Hour), plan{found: "2", others: expired}, ""},
		{"a row of the detour is unverified", append(detour[:4:4], takeOver(""), upgrade), plan{found: "1 3", others: expired, leave: "2"}, "missing move"},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			c.do(recoverWith(tc.plan))
			expect.Equal(t, "offers", kindsOf(c.offers()), tc.want)
		})
	}
}

func TestRecoverySettlesNoLossThatWasFoundMeanwhile(t *testing.T) {
	t.Parallel()
	scenario(t, "the loss has grown", serial, history{publish("1-2"), lose("1")}, func(t *testing.T, c *connector) {
		r := c.recovery(plan{others: evidence.MayBeGone})
		c.do(lose("2"))
		r.settle()
		r.finish()
		expect.Equal(t, "offers", kindsOf(c.offers()), "missing loss")
	})
	scenario(t, "the loss was given up", serial, history{publish("1"), lose("1"), giveUp}, func(t *testing.T, c *connector) {
		c.do(recoverWith(plan{others: evidence.Absent}))
		expect.Equal(t, "kept rows", c.kept(evidence.Absent), "")
	})
}

func TestRecoveryWithOtherSettings(t *testing.T) {
	t.Parallel()
	const absent = evidence.Absent
	toB := func(more ...step) history {
		return append(history{publish("1"), insert("2"), configure("b"), recoverWith(plan{others: absent})}, more...)
	}
	testVerdicts(t, []verdictCase{
		{name: "the connector follows it", history: toB(restart), found: "2", others: absent, want: "1 delivered earlier elsewhere"},
		{name: "the connector stays", history: toB(moveTo("a")), found: "1", others: evidence.MayBeGone, want: "2 missing/vanished elsewhere"},
		{name: "the connector has not started again", history: toB(configure("a")), found: "1", others: evidence.MayBeGone, want: "2 missing/vanished elsewhere"},
		{name: "a second recovery has the right topic", history: toB(configure("a"), recoverWith(plan{found: "1", others: absent})), others: evidence.MayBeGone, want: "1-2 delivered"},
	})
}

func TestRecoveryKnowsWhichRowsWerePublishedBefore(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name      string
		history   history
		automatic bool
		want      string
	}{
		{name: "a row was read, and one was not", history: history{publish("1"), insert("2")}, want: "1 here"},
		{name: "a row has a reused id", history: history{publish("1"), truncate, insert("1")}},
		{name: "it is within a period's bounds too", history: history{publish("1"), unlistable, moveTo("b"), rewrite(func(t *ledger.Table) { t.Periods[0].Rows.MaxCreated = time.Time{} }), truncate, insert("1")}},
		{name: "a row went to an earlier topic", history: history{publish("1"), moveTo("b"), publish("2")}, want: "1 by-then, 2 here"},
		{name: "an unread row is within that period's bounds", history: history{publish("1"), bypass("2"), publish("3"), unlistable, moveTo("b")}, want: "1 by-then, 3 by-then"},
		{name: "the recovery has another topic", history: history{publish("1"), upgrade, publish("2"), configure("b")}, want: "2 here"},
		{name: "only the loss note shows it", history: history{publish("1-2"), lose("1"), upgrade}, want: "1 here"},
		{name: "an automatic recovery ignores that", history: history{publish("1-2"), lose("1"), upgrade}, automatic: true},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			r := c.recovery(plan{automatic: tc.automatic})
			got := describe(r.rows, func(row evidence.Row) string {
				published, by := r.WasPublished(row)
				return when(published && by.IsZero(), "here") + when(!by.IsZero(), "by-then")
			})
			expect.Equal(t, "published rows", got, tc.want)
		})
	}
}

func TestUnverifiedRowPrecedesTheTakeoverOnceALaterOneIsRead(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		history history
		want    string
	}{
		{"a row was read since", history{takeOver("1"), publish("2")}, "1 precedes"},
		{"no row was read since", history{publish("2"), takeOver("1")}, ""},
		{"a row was read in the same second", history{bypass("1"), publish("2"), takeOver("")}, ""},
		{"a later skip changes nothing", history{takeOver("1"), publish("2"), wait(time.Hour), skip("2")}, "1 precedes"},
		{"the exclusion is not sealed", history{bypass("1"), apply(evidence.TakenOver{}), publish("2")}, ""},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			r := c.recovery(plan{})
			got := describe(r.rows, func(row evidence.Row) string {
				return when(r.PrecedesTakeover(row, r.Examine(row, evidence.MayBeGone)), "precedes")
			})
			expect.Equal(t, "rows", got, tc.want)
		})
	}
}

func TestRecordsMayBeFoundInAnyOrder(t *testing.T) {
	t.Parallel()
	scenario(t, "the last row first", serial, history{takeOver("1-3"), upgrade}, func(t *testing.T, c *connector) {
		r := c.recovery(plan{found: "3"})
		r.Found(r.rows[0])
		expect.Equal(t, "finding", label(r.Examine(r.rows[1], evidence.Absent).Verdict), "unknown/left_out")
	})
}

func TestRecoveryRecordsWhatItsOperatorHasAccepted(t *testing.T) {
	t.Parallel()
	for _, tc := range []statusCase{
		{"a missing row", serial, history{insert("1")}, "gap accepted recovered"},
		{"left-out rows", serial, history{leaveOut("2")}, "left_out accepted"},
		{"left-out rows without a bound", serial, history{bypass("2"), apply(evidence.Started{Table: outbox, LeftOut: source.RowSet{Partial: true}})}, "left_out"},
		{"a skipped row", serial, history{publish("2"), skip("2")}, "skipped"},
	} {
		scenario(t, tc.name, tc.shape, append(tc.history, recoverWith(plan{others: evidence.Absent, leave: "1"})), func(t *testing.T, c *connector) {
			exclusions := c.state().Exclusions(outbox)
			require.Equal(t, "exclusions", len(exclusions), 1)
			e := exclusions[0]
			expect.Equal(t, "exclusion", words(string(e.Kind), when(e.Accepted, "accepted"), e.Reason), tc.want)
			expect.Equal(t, "its time", e.At, time.Now().UTC())
		})
	}
}

func TestRecoverySaysWhetherItChangesTheSettings(t *testing.T) {
	t.Parallel()
	for _, tc := range []statusCase{
		{"they are the same", serial, nil, ""},
		{"only the payload's type differs", serial, history{usePayload("jsonb")}, ""},
		{"the topic differs", serial, history{configure("b")}, "the connector has last published outbox with another topic, key or id"},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			r := c.recovery(plan{})
			expect.Equal(t, "it changes them", r.ChangesSettings(outbox), tc.want != "")
			expect.Equal(t, "the difference", r.OtherSettings(), tc.want)
		})
	}
}

func TestRecoveryKeepsTheProvenanceOfRows(t *testing.T) {
	t.Parallel()
	all := recoverWith(plan{found: "1-2"})
	for _, tc := range []struct {
		name    string
		history history
		record  evidence.Record
		want    string // the rows that purging keeps
	}{
		{"the connector has read a row before a takeover", history{publish("1"), takeOver("2"), all}, evidence.Differs, "1 altered"},
		{"another program's rows move later", history{takeOver("1-2"), all, moveTo("b")}, evidence.Absent, "1-2 earlier_settings"},
		{"the payload was converted before it", history{publish("1"), insert("2"), usePayload("jsonb"), recoverWith(plan{found: "1"})}, evidence.Differs, "2 altered"},
		{"a later start has the cluster from before it", history{useCluster("x"), restart, publish("1"), insert("2"), useCluster("y"), recoverWith(plan{others: evidence.Absent}), useCluster("x"), restart}, evidence.MayBeGone, "2 missing"},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			expect.Equal(t, "kept rows", c.kept(tc.record), tc.want)
		})
	}
}

func TestSettlingReportsWhetherTheNoteHasChanged(t *testing.T) {
	t.Parallel()
	for leave, want := range map[string]bool{"": true, "1": false} {
		scenario(t, "leaving "+cmp.Or(leave, "nothing"), serial, history{publish("1"), lose("1")}, func(t *testing.T, c *connector) {
			r := c.recovery(plan{others: evidence.Absent, leave: leave})
			r.settle()
			expect.Equal(t, "it has changed", c.losses.Settle(r.Recovery), want)
		})
	}
}

func TestRowWithoutATimeMayBelongToALaterPlace(t *testing.T) {
	t.Parallel()
	h := history{publish("1-2"), unlistable, moveTo("b"), publish("3"), moveTo("a"), func(c *connector) { c.rows[0].Made = time.Time{} }}
	scenario(t, "it has no record", serial, append(h, recoverWith(plan{found: "2", others: evidence.MayBeGone})), func(t *testing.T, c *connector) {
		expect.Equal(t, "offers", kindsOf(c.offers()), "missing move")
	})
}

// The first topic's period has only bounds, which include row 2, although that has committed during the wrong deploy.
func TestRecoveryReleasesNoRowThatItCannotPlace(t *testing.T) {
	t.Parallel()
	h := history{publish("1 3"), unlistable, moveTo("b"), publish("2 4"), moveTo("a"), recoverWith(plan{others: evidence.MayBeGone})}
	scenario(t, "all records have expired", untimed, h, func(t *testing.T, c *connector) {
		expect.Equal(t, "kept rows", c.kept(evidence.MayBeGone), "1-3 earlier_settings, 4 missing")
	})
}

func TestRecoveryKeepsCountingAnExcludedRowThatWasRead(t *testing.T) {
	t.Parallel()
	h := history{filtered, restart, publish("1 3"), bypass("2"), byID, restart, recoverWith(plan{rules: evidence.RecoveryRules{Complete: true}, others: evidence.MayBeGone})}
	scenario(t, "a row filter was removed", serial, h, func(t *testing.T, c *connector) {
		expect.Equal(t, "rows in the new tally", c.state().RowsRead(outbox), 2)
	})
}

// The rows are too many to list, so only the time of its record places one in the period.
func TestPeriodWithoutBoundsEndsWithItsRecovery(t *testing.T) {
	t.Parallel()
	h := history{publish("1-16001"), wait(time.Minute), usePayload("text"), recoverWith(plan{others: evidence.MayBeGone})}
	scenario(t, "the payload was converted", keyless, h, func(t *testing.T, c *connector) {
		a := c.audit(c.proof(), evidence.Cleanup{})
		for after, want := range map[time.Duration]bool{0: true, time.Second: false} {
			accepted, _ := a.Accepts(a.proof, a.rows[0], time.Now().Add(after), false)
			expect.Equal(t, "another value is accepted after "+after.String(), accepted, want)
		}
	})
}

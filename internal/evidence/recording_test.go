package evidence_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

func narrow(c *connector) { c.recorder.NarrowGaps(c.t.Context()) }
func seal(c *connector)   { c.recorder.Seal(c.t.Context()) }

// attach begins a stream, and lets it count a baseline.
func attach(c *connector) {
	c.recorder.Attach(c.t.Context(), func() {})
	synctest.Wait()
}

func failListing(err error) step {
	return func(c *connector) { c.onList = func() error { return err } }
}

func unsealable(c *connector) { c.onSeal = func() error { return errDenied } }
func sealable(c *connector)   { c.onSeal = nil }

// duringCensus takes steps while the tables are listed the next time.
func duringCensus(steps ...step) step {
	return func(c *connector) {
		c.onList = func() error {
			c.onList = nil
			c.do(steps...)
			return nil
		}
	}
}

// duringSeal takes steps after the source has determined the current rows the next time.
func duringSeal(steps ...step) step {
	return func(c *connector) {
		c.onSeal = func() error {
			c.onSeal = nil
			c.do(steps...)
			return nil
		}
	}
}

func times(n int, steps ...step) step { return func(c *connector) { c.do(slices.Repeat(steps, n)...) } }

func TestFactsExcludeRows(t *testing.T) {
	t.Parallel()
	drop := func(c *connector) {
		var dropped evidence.Dropped
		dropped.Add(outbox, c.idOf(1))
		c.recorder.Apply(&dropped)
	}
	skipEntry := func(table string) step {
		return apply(evidence.SkippedLogEntry{Entry: &checkpoint.Refused{ID: "entry", Table: table}})
	}
	gapInNewTable := func(c *connector) {
		c.use("new")
		c.recorder.Apply(evidence.Gap{})
	}
	dropLedger := func(ledger string) step {
		return func(c *connector) {
			c.saved.Ledger = ledger
			restart(c)
		}
	}
	testStatuses(t, []statusCase{
		{"an event is dropped", serial, history{publish("1-2"), drop}, "1 excluded/skipped, 2 delivered"},
		{"an event without an id is skipped", serial, history{publish("1"), apply(evidence.Skipped{Table: outbox})}, "1 unknown/gap"},
		{"another table's log entry is skipped", serial, history{publish("1"), skipEntry("other")}, "1 unknown/gap"},
		{"a command has seen that a row filter was removed", serial, history{filtered, restart, publish("1"), apply(evidence.Remapped{Tables: map[string]evidence.Mapping{outbox: {RowID: "id"}}})}, "1 excluded/left_out"},
		{"a gap follows the report of a new table", serial, history{gapInNewTable, publish("1")}, "1 unknown/gap"},
		{"another program has published", serial, history{publish("1"), takeOver("2"), publish("3")}, "1-2 unknown/unverified, 3 delivered"},
		{"release 0.1.0 has dropped the ledger", serial, history{publish("1"), dropLedger(""), publish("2")}, "1 unknown/unverified, 2 delivered"},
		{"a later version has saved the ledger", serial, history{publish("1"), dropLedger(`{"new":1}`), publish("2")}, "1 unknown/unverified, 2 delivered"},
		{"a row filter was removed", serial, history{filtered, restart, publish("1"), byID, restart, publish("2")}, "1 excluded/left_out, 2 delivered"},
		{"the row id has changed", serial, history{publish("1-2"), byPayload, restart}, "1-2 delivered"},
		{"it has changed after a skip", serial, history{publish("1-2"), skip("1"), byPayload, restart, publish("3")}, "1-2 excluded/left_out, 3 delivered"},
		{"it has changed while an event is parked", serial, history{publish("1-2"), park("9"), byPayload, restart}, "1-2 excluded/left_out"},
	})
}

func TestSealing(t *testing.T) {
	t.Parallel()
	adopt := apply(evidence.TakenOver{})
	failed := func(more ...step) history {
		return append(history{publish("1"), adopt, unsealable, seal, sealable}, append(more, publish("2"))...)
	}
	testStatuses(t, []statusCase{
		{"an exclusion is not sealed yet", serial, history{publish("1"), adopt, publish("2")}, "1-2 unknown/unverified"},
		{"it is sealed", serial, history{publish("1"), adopt, seal, publish("2")}, "1 unknown/unverified, 2 delivered"},
		{"the query fails", serial, failed(), "1-2 unknown/unverified"},
		{"it is not repeated at once", serial, failed(wait(10*time.Minute-time.Second), seal), "1-2 unknown/unverified"},
		{"it is repeated after ten minutes", serial, failed(wait(10*time.Minute), seal), "1 unknown/unverified, 2 delivered"},
		{"it is repeated for another table", serial, failed(in("other"), adopt, seal), "1 unknown/unverified, 2 delivered"},
		{
			"a table is adopted again during the query", serial,
			history{publish("1"), adopt, duringSeal(publish("2"), func(c *connector) { c.reports = []database.TableStart{{Table: outbox, Unknown: true}} }), seal},
			"1-2 unknown/unverified",
		},
		{"a suspected gap waits for its census", serial, history{publish("1"), suspect, seal, publish("2")}, "1-2 unknown/gap"},
	})
}

func TestCensusNarrowsAGap(t *testing.T) {
	t.Parallel()
	const certain, doubtful = "not ready", "cannot tell whether the log contained"
	timeOut := func(c *connector) {
		c.onList = func() error {
			time.Sleep(time.Minute + time.Second)
			return nil
		}
	}
	for _, tc := range []struct {
		name    string
		shape   shape
		history history
		want    string
		logged  string // the first warning or error
	}{
		{"an online schema change", serial, history{publish("1-2"), suspect, narrow}, "1-2 delivered", ""},
		{"a row has come with the copy", serial, history{publish("1-2"), bypass("3"), suspect, narrow, publish("4")}, "1-2 delivered, 3 missing/gap, 4 delivered", certain},
		{"a row is pending", serial, history{publish("1"), insert("2"), suspect, narrow, read}, "1-2 delivered", ""},
		{"a row is no event", serial, history{publish("1"), addNoise("2"), suspect, narrow, remove("2")}, "1 delivered", ""},
		{"a row has the id of an older left-out one", serial, history{leaveOut("1-2"), remove("1"), bypass("1"), suspect, narrow}, "1 missing/gap, 2 excluded/left_out at-start", certain},
		{"the left-out rows have no bound", serial, history{apply(evidence.Started{Table: outbox, LeftOut: source.RowSet{Partial: true}}), bypass("1"), suspect, narrow}, "1 excluded/left_out at-start", doubtful},
		{"rows were left out", serial, history{leaveOut("1"), publish("2"), suspect, narrow}, "1 excluded/left_out at-start, 2 delivered", ""},
		{"many rows were left out", serial, history{leaveOutMany("1"), publish("2"), suspect, narrow}, "1 excluded/left_out at-start, 2 delivered", ""},
		{"the left-out rows were replaced", untimed, history{leaveOut("1"), truncate, bypass("1"), suspect, narrow}, "1 excluded/left_out at-start", doubtful},
		{"a recovery has left a row", serial, history{insert("1"), recoverWith(plan{leave: "1"}), restart, suspect, narrow}, "1 excluded/gap", ""},
		{"a skipped row does not explain a surplus", keyless, history{publish("1-30"), skip("1"), bypass("31"), suspect, narrow}, "1 excluded/skipped, 2-31 unknown/gap", certain},
		{"the copy has younger rows with the same ids", serial, history{publish("1-2"), truncate, bypass("1-2"), suspect, narrow}, "1-2 missing/gap", certain},
		{"the copy has other rows with the same ids", untimed, history{publish("1-2"), truncate, bypass("1-2"), suspect, narrow, publish("3")}, "1-2 unknown/gap, 3 delivered", doubtful},
		{"a row was read before the census of that", untimed, history{publish("1-2"), truncate, bypass("1-2"), suspect, publish("3"), narrow}, "1-3 unknown/gap", doubtful},
		{"an operator has made the gap", serial, history{publish("1"), insert("2"), jump, narrow}, "1 delivered, 2 missing/gap", doubtful},
		{"another swap follows during the census", serial, history{publish("1"), suspect, duringCensus(suspect), narrow, publish("2")}, "1-2 unknown/gap", ""},
		{"the next census sees that one", serial, history{publish("1"), suspect, duringCensus(suspect), narrow, narrow}, "1 delivered", ""},
		{"the census fails eight times", serial, history{publish("1"), suspect, unlistable, times(8, narrow), listable, narrow}, "1 delivered", "will retry"},
		{"it fails nine times", serial, history{publish("1"), suspect, unlistable, times(9, narrow), listable, narrow, publish("2")}, "1 unknown/gap, 2 delivered", "will retry"},
		{"it times out", serial, history{publish("1"), suspect, timeOut, narrow, listable, publish("2")}, "1 unknown/gap, 2 delivered", "all existing rows are kept"},
		{"the table is not covered", serial, history{publish("1"), suspect, uncover(outbox), narrow, uncover(""), publish("2")}, "1 unknown/gap, 2 delivered", ""},

		{"rows precede the tally", serial, history{publish("1"), upgrade, publish("2"), suspect, narrow}, "1 unknown/gap, 2 delivered", doubtful},
		{"they have settled", serial, history{publish("1"), upgrade, publish("2"), wait(time.Hour), publish("3"), suspect, narrow}, "1-3 delivered", ""},
		{"a baseline has them", serial, history{publish("1"), upgrade, attach, publish("2"), restart, suspect, narrow}, "1-2 delivered", ""},
		{"no baseline is counted after the first row", serial, history{publish("1"), upgrade, publish("2"), attach, suspect, narrow}, "1 unknown/gap, 2 delivered", doubtful},
		{"none is counted during a gap", serial, history{publish("1"), upgrade, bypass("2"), suspect, attach, narrow}, "1-2 unknown/gap", doubtful},
		{"a failed count is not repeated", serial, history{publish("1"), upgrade, unlistable, attach, listable, attach, suspect, narrow}, "1 unknown/gap", doubtful},
		{"a baseline omits rows that are no events", serial, history{publish("1"), addNoise("2"), upgrade, attach, func(c *connector) { c.noise = nil }, suspect, narrow}, "1 delivered, 2 unknown/gap", certain},
		{"it omits a table that is not covered", serial, history{in("other"), publish("1"), upgrade, uncover(outbox), attach, uncover(""), suspect, narrow}, "1 unknown/gap", doubtful},
		{"it omits left-out rows", keyless, history{leaveOut("1"), publish("2-30"), upgrade, attach, suspect, narrow}, "1 excluded/left_out at-start, 2-30 delivered", ""},
		{
			"the tally is withdrawn during the count", serial,
			history{publish("1"), upgrade, duringCensus(func(c *connector) { c.recorder.Forget() }), attach, suspect, narrow}, "1 unknown/gap", doubtful,
		},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			expect.Equal(t, "statuses", c.statuses(), tc.want)
			expect.Equal(t, "a loss is known", c.recorder.Unpublished().Any(), tc.logged == certain)
			c.expectLogged(tc.logged)
		})
	}
}

// expectLogged checks the instance's first warning or error. If part is "", there must be none.
func (c *connector) expectLogged(part string) {
	c.t.Helper()
	first := ""
	if all := c.logged.All(); len(all) > 0 {
		first = all[0].Message
	}
	if part == "" {
		expect.Equal(c.t, "the first warning", first, "")
	}
	expect.Contains(c.t, "the first warning", first, part)
}

// The next row becomes the witness, so that a later census could not notice the replacement.
func TestCensusOfAReplacedTableWithdrawsItsTally(t *testing.T) {
	t.Parallel()
	closeGaps := apply(evidence.GapsClosed{Tables: []string{outbox}})
	testVerdicts(t, []verdictCase{
		{
			name: "the rows were replaced", shape: untimed, history: history{publish("1-2"), truncate, bypass("1-2"), suspect, narrow, closeGaps, publish("3")},
			logLost: true, others: evidence.MayBeGone, want: "1-2 unknown/no_position, 3 delivered",
		},
		{name: "they were not", shape: untimed, history: history{publish("1-2"), suspect, narrow}, logLost: true, others: evidence.MayBeGone, want: "1-2 delivered"},
	})
}

func TestCensusLeavesTimeForPublishing(t *testing.T) {
	t.Parallel()
	taking := func(d time.Duration) step { return duringCensus(wait(d)) }
	for _, tc := range []struct {
		name    string
		history history
		want    time.Duration
	}{
		{"a quick census", history{taking(250 * time.Millisecond), narrow}, 0},
		{"a slow census", history{taking(time.Second), narrow}, 20 * time.Second},
		{"the first error", history{unlistable, narrow}, time.Second},
		{"the third error", history{unlistable, times(3, narrow)}, 4 * time.Second},
		{"an error after a success", history{unlistable, narrow, listable, narrow, suspect, unlistable, narrow}, time.Second},
		{"the last error", history{unlistable, times(9, narrow)}, 10 * time.Minute},
	} {
		scenario(t, tc.name, serial, append(history{publish("1"), suspect}, tc.history...), func(t *testing.T, c *connector) {
			c.do(suspect)
			at, needed := c.recorder.CensusDue()
			expect.Equal(t, "a census is needed", needed, true)
			expect.Equal(t, "the pause", max(0, time.Until(at)), tc.want)
		})
	}
}

func TestCommandFindsOnlyCertainBypasses(t *testing.T) {
	t.Parallel()
	for _, tc := range []statusCase{
		{"every row was read", serial, history{publish("1")}, ""},
		{"a row was not", serial, history{publish("1"), bypass("2")}, outbox},
		{"it may precede the tally", serial, history{publish("1"), upgrade}, ""},
		{"the user may not read the table", serial, history{bypass("1"), failListing(fault.Config(fault.CodeGrantMissing, "", nil, "denied"))}, ""},
		{"the connector has moved on", serial, history{bypass("1"), failListing(database.ErrAdvanced)}, ""},
		{"no column identifies the rows", serial, history{bypass("1"), useMapping(evidence.Mapping{RowID: "new"})}, ""},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			tables, err := c.readTables().Bypassed(t.Context(), c.saved)
			require.NoError(t, "compare", err)
			expect.Equal(t, "tables", strings.Join(tables, " "), tc.want)
		})
	}
}

func TestStartWarnsOnlyOfWhatNeedsAnOperator(t *testing.T) {
	t.Parallel()
	child := evidence.Started{Table: "child", Unknown: true, Supplement: true, LeftOut: source.RowSet{Partial: true}}
	for _, tc := range []statusCase{
		{"nothing has changed", serial, history{publish("1"), restart}, ""},
		{"the format has changed", serial, history{publish("1"), changeFormat}, ""},
		{"a move without events", serial, history{moveTo("b")}, ""},
		{"a move", serial, history{publish("1"), moveTo("b")}, "the place of the events has changed"},
		{"a move with a parked event", serial, history{publish("1"), park("1"), restart, moveTo("b")}, "while events are parked"},
		{"the start after a move", serial, history{publish("1"), moveTo("b"), restart}, ""},
		{"the start after a recovery has moved", serial, history{publish("1"), configure("b"), recoverWith(plan{}), restart}, "the place of the events has changed"},
		{"a rollback", serial, history{moveTo("b"), publish("1"), moveTo("a")}, "are missing here"},
		{"the row filter was removed", serial, history{filtered, restart, byID, restart}, "the row filter was removed"},
		{"a child table has rows", serial, history{apply(child), restart}, "rows in a child table"},
		{"a table cannot be sealed", serial, history{unsealable, takeOver("1")}, "cannot determine which rows"},
		{"the query of its rows finds no bound", serial, history{func(c *connector) { c.unbounded = true }, takeOver("1")}, "cannot determine which rows"},
		{"a table that is not configured cannot be sealed", serial, history{apply(evidence.Gap{Tables: []string{"removed"}}), restart}, ""},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(_ *testing.T, c *connector) { c.expectLogged(tc.want) })
	}
}

func TestMoveNamesTheEntriesThatItWouldReorder(t *testing.T) {
	t.Parallel()
	byTable := checkpoint.Parked{ID: "table:o/7", Topic: checkpoint.AnyTopicOf("o"), Table: "o"}
	expect.Equal(t, "advice for a bad topic", evidence.ParkedBeforeMove([]checkpoint.Parked{byTable}).String(), "")
	advice := evidence.ParkedBeforeMove([]checkpoint.Parked{{ID: "t/a", Reason: "not_due"}, {ID: "t/b", Reason: "too_large"}, byTable})
	expect.Contains(t, "advice", advice.String(), `"t/a, t/b"`, "release them", "are due")
}

// The reader is ahead of the saves. It has counted three batches of one row each.
func TestCheckpointHasOnlyTheRowsBeforeItsPosition(t *testing.T) {
	t.Parallel()
	saving := func(position int) step {
		return func(c *connector) { c.recorder.Saved(checkpoint.Checkpoint{Position: positionAfter(position)}) }
	}
	resuming := func(c *connector) { c.recorder.Resume(c.t.Context(), positionAfter(1), false, false) }
	countThird := func(c *connector) { c.recorder.Count(c.t.Context(), c.log[2:], positionAfter(3)) }
	forget := func(c *connector) { c.recorder.Forget() }
	for _, tc := range []struct {
		name     string
		then     history
		position int
		rows     int64
		partial  bool
	}{
		{name: "the first batch is acknowledged", position: 1, rows: 1},
		{name: "that position is saved again", then: history{saving(1)}, position: 1, rows: 1},
		{name: "a later one is saved", then: history{saving(1)}, position: 2, rows: 2},
		{name: "a position before the saved one is forgotten", then: history{saving(2)}, position: 1, partial: true},
		{name: "the position is unknown", position: 9, partial: true},
		{name: "a new stream has forgotten the later batches", then: history{resuming}, position: 2, partial: true},
		{name: "it counts on from its position", then: history{resuming, countThird}, position: 3, rows: 2},
		{name: "the position jumps", then: history{func(c *connector) { c.recorder.Jump(positionAfter(2), positionAfter(9)) }}, position: 9, rows: 2},
		{name: "the tally is withdrawn", then: history{forget}, position: 2, partial: true},
		{name: "counting goes on after that", then: history{forget, countThird}, position: 3, rows: 1, partial: true},
		{name: "the table is forgotten", then: history{func(c *connector) { c.recorder.ForgetTables(positionAfter(3), func(string) bool { return true }) }}, position: 3},
	} {
		scenario(t, tc.name, serial, history{insert("1-3")}, func(t *testing.T, c *connector) {
			for i := range c.log {
				c.recorder.Count(t.Context(), c.log[i:i+1], positionAfter(i+1))
			}
			for _, s := range tc.then {
				s(c)
			}
			c.saved = checkpoint.Checkpoint{Position: positionAfter(tc.position)}
			c.recorder.SaveTo(&c.saved)
			expect.Equal(t, "rows", c.state().RowsRead(outbox), tc.rows)
			expect.Equal(t, "the tally counts all rows", c.state().CountsAllRows(), !tc.partial)
		})
	}
}

// A save fails, and the instance loads the last checkpoint again.
func TestLoadKeepsWhatCannotBeFoundAgain(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name           string
		unsaved        step
		saved          bool // an outdated checkpoint is confirmed meanwhile
		statuses, kept string
	}{
		{name: "a skip is read again", unsaved: skip("1"), statuses: "1 delivered"},
		{name: "a report is not repeated", unsaved: suspect, statuses: "1 unknown/gap"},
		{name: "an earlier save does not have the report", unsaved: suspect, saved: true, statuses: "1 unknown/gap"},
		{name: "an update may not be noticed again", unsaved: alter("1"), statuses: "1 delivered", kept: "1 altered"},
		{name: "an earlier save does not have the update", unsaved: alter("1"), saved: true, statuses: "1 delivered", kept: "1 altered"},
	} {
		for _, encoded := range []bool{false, true} {
			scenario(t, tc.name+when(encoded, ", after an attempt to save it"), serial, history{publish("1")}, func(t *testing.T, c *connector) {
				tc.unsaved(c)
				if encoded {
					expect.Equal(t, "the checkpoint is current", c.recorder.IsCurrent(c.saved), false)
				}
				if tc.saved {
					c.recorder.Saved(c.saved)
				}
				c.recorder.Load(c.saved, true)
				c.save()
				expect.Equal(t, "statuses", c.statuses(), tc.statuses)
				expect.Equal(t, "kept rows", c.kept(evidence.MayBeGone), tc.kept)
			})
		}
	}
}

func TestFirstReportAccountsForATableOnlyAfterTheOwnSave(t *testing.T) {
	t.Parallel()
	for name, ownSave := range map[string]bool{"its own save": true, "another process's save": false} {
		scenario(t, name, serial, nil, func(t *testing.T, c *connector) {
			c.use("added")
			before := c.saved
			c.recorder.Load(before, ownSave)
			c.recorder.SaveTo(&c.saved)
			expect.Equal(t, "the table is recorded", c.state().Recorded("added"), ownSave)
			c.recorder.Load(before, true)
			c.save()
			expect.Equal(t, "the table is recorded after the next load", c.state().Recorded("added"), ownSave)
		})
	}
}

func TestUpdateAsksForASave(t *testing.T) {
	t.Parallel()
	scenario(t, "before and after a stream begins", serial, history{publish("1-2")}, func(t *testing.T, c *connector) {
		requests := 0
		c.recorder.Attach(t.Context(), func() { requests++ })
		expect.Equal(t, "requests without an update", requests, 0)
		alter("1")(c)
		expect.Equal(t, "requests after an update", requests, 1)
		c.recorder.Attach(t.Context(), func() { requests++ })
		expect.Equal(t, "requests of the next stream", requests, 2)
		c.save()
		c.recorder.Attach(t.Context(), func() { requests++ })
		expect.Equal(t, "requests after the save", requests, 2)
	})
}

func TestOnlyTheTablesThatAreGoneAreForgotten(t *testing.T) {
	t.Parallel()
	h := history{leaveOut("1"), publish("2"), in("gone", leaveOut("1"), publish("2"))}
	scenario(t, "one of two", serial, h, func(t *testing.T, c *connector) {
		c.tables = c.tables[:1]
		c.recorder.ForgetTables(c.at(), func(table string) bool { return table == "gone" })
		c.save()
		expect.Equal(t, "tables", strings.Join(c.state().Tables(), " "), outbox)
		expect.Equal(t, "tables with left-out rows", len(c.state().LeftOutRows()), 1)
		expect.Equal(t, "left-out rows", c.state().LeftOutRows()[outbox], "1")
		expect.Equal(t, "rows of the other table", c.state().RowsRead(outbox), 1)
	})
}

func TestLedgerRecordsDropsOnlySinceItBegan(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		history history
		want    bool
	}{
		{"it began with the connector", history{leaveOut("1")}, true},
		{"it began later", history{takeOver("1")}, false},
		{"a recovery has examined the earlier rows", history{takeOver("1"), recoverWith(plan{others: evidence.MayBeGone, leave: "1"})}, true},
		{"it has not begun", history{func(c *connector) { c.recorder.Reset() }}, false},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			expect.Equal(t, "drops are recorded", c.state().RecordsDrops(outbox), tc.want)
		})
	}
}

// A migration changes the payload's type between two rows of one batch.
func TestConversionEndsAPeriodAtItsRow(t *testing.T) {
	t.Parallel()
	convert := func(c *connector) {
		converted := *c.table
		for i := range c.rows {
			c.rows[i].Table = &converted
		}
		c.table, c.tables[0], c.settings.Payload = &converted, &converted, "jsonb"
	}
	for _, tc := range []statusCase{
		{"the table has ids", serial, history{publish("1"), insert("2"), convert, insert("3"), read}, "3 altered"},
		{"it has no keys", keyless, history{publish("1-2"), convert, publish("3")}, "3 altered"},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			expect.Equal(t, "rows whose record must be equal", c.kept(evidence.Differs), tc.want)
		})
	}
}

func TestPeriodListsAtMostAThousandRows(t *testing.T) {
	t.Parallel()
	for _, tc := range []statusCase{
		{"a thousand rows", untimed, history{publish("2-1001")}, "2-1001 earlier_settings"},
		{"one more", untimed, history{publish("2-1002")}, "1-1002 earlier_settings"},
	} {
		scenario(t, tc.name, tc.shape, append(tc.history, moveTo("b"), publish("1")), func(t *testing.T, c *connector) {
			expect.Equal(t, "kept rows", c.kept(evidence.MayBeGone), tc.want)
		})
	}
}

func TestKnownLossIsLoggedOnce(t *testing.T) {
	t.Parallel()
	child := apply(evidence.Started{Table: "child", Unknown: true, Supplement: true, LeftOut: source.RowSet{Partial: true}})
	for name, h := range map[string]history{"a bypass": {bypass("1"), suspect, narrow}, "a child table": {child}} {
		scenario(t, name, serial, h, func(t *testing.T, c *connector) {
			c.do(skip("9"))
			expect.Equal(t, "the status has the loss", c.recorder.Ledger().Unpublished().Any(), true)
			c.do(apply(evidence.GapsClosed{Tables: []string{outbox}}))
			expect.Equal(t, "warnings and errors", c.logged.Len(), 1)
		})
	}
}

func TestLoadedCheckpointShowsItsLossAtOnce(t *testing.T) {
	t.Parallel()
	scenario(t, "a bypass", serial, history{bypass("1"), suspect, narrow}, func(t *testing.T, c *connector) {
		c.newRecorder()
		c.recorder.Load(c.saved, false)
		expect.Equal(t, "a loss is known", c.recorder.Unpublished().Any(), true)
	})
}

func TestUnreadableLedgerIsDiscardedWithItsTally(t *testing.T) {
	t.Parallel()
	scenario(t, "a later version's", serial, history{publish("1")}, func(t *testing.T, c *connector) {
		c.saved.Ledger = `{"new":1}`
		c.recorder.Load(c.saved, false)
		c.save()
		c.expectLogged("discarding the checkpoint's ledger")
		expect.Equal(t, "ledger", c.saved.Ledger, "")
		expect.Equal(t, "the tally counts all rows", c.state().CountsAllRows(), false)
	})
}

func TestResetAndForgettingLeaveNothingUnsaved(t *testing.T) {
	t.Parallel()
	for name, forget := range map[string]step{
		"a reset":              func(c *connector) { c.recorder.Reset() },
		"a table that is gone": func(c *connector) { c.recorder.ForgetTables(c.at(), func(string) bool { return true }) },
	} {
		scenario(t, name, serial, history{publish("1")}, func(t *testing.T, c *connector) {
			suspect(c)
			alter("1")(c)
			forget(c)
			c.recorder.SaveTo(&c.saved)
			expect.Equal(t, "rows that were read", c.state().RowsRead(outbox), 0)
			c.recorder.Load(c.saved, true)
			c.save()
			expect.Equal(t, "ledger", c.saved.Ledger, "")
		})
	}
}

func TestSavedReportIsNotAppliedAgain(t *testing.T) {
	t.Parallel()
	scenario(t, "a census has refuted it", serial, history{publish("1"), suspect, narrow}, func(t *testing.T, c *connector) {
		c.recorder.Load(c.saved, true)
		c.save()
		expect.Equal(t, "statuses", c.statuses(), "1 delivered")
	})
}

// The engine saves only now and then, so each method must take the source's reports by itself.
func TestReportCountsBeforeTheNextSave(t *testing.T) {
	t.Parallel()
	adopted := func(c *connector) { c.reports = append(c.reports, database.TableStart{Table: outbox, Unknown: true}) }
	atOnce := func(steps ...step) step {
		return func(c *connector) {
			for _, s := range steps {
				s(c)
			}
		}
	}
	reportDuringCensus := func(c *connector) {
		c.onList = func() error {
			atOnce(listable, suspect)(c)
			return nil
		}
	}
	testStatuses(t, []statusCase{
		{"a census", serial, history{publish("1"), atOnce(suspect, narrow)}, "1 delivered"},
		{"the end of a census", serial, history{publish("1"), suspect, reportDuringCensus, narrow}, "1 unknown/gap"},
		{"a seal", serial, history{publish("1"), atOnce(adopted, seal), publish("2")}, "1 unknown/unverified, 2 delivered"},
		{"a baseline", serial, history{publish("1"), upgrade, bypass("2"), atOnce(suspect, attach), narrow}, "1-2 unknown/gap"},
		{"a table that starts during a stream", serial, history{filtered, func(c *connector) { c.use("new") }, publish("1"), byID, restart}, "1 excluded/left_out"},
	})
}

func TestStopLeavesTheLedgerToTheNextStart(t *testing.T) {
	t.Parallel()
	stopping := func(work func(context.Context, *connector)) step {
		return func(c *connector) {
			ctx, cancel := context.WithCancel(c.t.Context())
			defer cancel()
			c.onList = func() error { cancel(); return nil }
			c.onSeal = c.onList
			work(ctx, c)
			c.do(listable, sealable)
			c.expectLogged("")
		}
	}
	for _, tc := range []struct {
		name   string
		before history
		work   func(context.Context, *connector)
	}{
		{"a census", history{suspect}, func(ctx context.Context, c *connector) { c.recorder.NarrowGaps(ctx) }},
		{"a seal", history{apply(evidence.TakenOver{})}, func(ctx context.Context, c *connector) { c.recorder.Seal(ctx) }},
		{"a move", history{configure("b")}, func(ctx context.Context, c *connector) { c.recorder.Resume(ctx, c.at(), false, false) }},
	} {
		scenario(t, tc.name, serial, append(history{publish("1")}, tc.before...), func(t *testing.T, c *connector) {
			before := c.saved.Ledger
			c.do(stopping(tc.work))
			expect.Equal(t, "ledger", c.saved.Ledger, before)
		})
	}
}

func TestTablesAreQueriedOnlyIfThatCanSealSomething(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		history history
	}{
		{"everything is sealed", history{takeOver("1")}},
		{"only a table that is not configured is left", history{apply(evidence.Skipped{Table: "removed"}), seal}},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			c.seals = 0
			c.do(wait(time.Hour), seal, restart)
			expect.AtMost(t, "queries", c.seals, len(c.state().Tables())-1) // a start tries an unknown table once
		})
	}
}

func TestPublishingWaitsTwoSecondsForABaseline(t *testing.T) {
	t.Parallel()
	for took, want := range map[time.Duration]time.Duration{time.Second: time.Second, 10 * time.Second: 2 * time.Second} {
		scenario(t, took.String(), serial, history{publish("1"), upgrade}, func(t *testing.T, c *connector) {
			c.onList = func() error {
				time.Sleep(took)
				return nil
			}
			began, saves := time.Now(), make(chan struct{}, 1)
			c.recorder.Attach(t.Context(), func() { saves <- struct{}{} })
			expect.Equal(t, "the wait", time.Since(began), want)
			time.Sleep(took)
			expect.Equal(t, "requests for a save", len(saves), 1)
			c.save()
			expect.Equal(t, "the checkpoint has the baseline", c.saved.Tally != "", true)
		})
	}
}

func TestSkippedLogEntryIsAGapOfItsTable(t *testing.T) {
	t.Parallel()
	for why, want := range map[string]string{"": "skipped log entry 7: too large", "a test": "skipped log entry 7: a test"} {
		var state evidence.State
		state.Apply(evidence.SkippedLogEntry{Entry: &checkpoint.Refused{ID: "7", Table: outbox, Reason: "too large"}, Why: why})
		require.Equal(t, "the table has a gap", state.HasGaps([]string{outbox}), true)
		expect.Equal(t, "reason", state.Exclusions(outbox)[0].Reason, want)
	}
}

func TestOnlyLeftOutRowsAreCountedAsSuch(t *testing.T) {
	t.Parallel()
	var state evidence.State
	state.Apply(evidence.Started{Table: outbox}, evidence.Started{Table: "child", Unknown: true, Supplement: true, LeftOut: source.RowSet{Partial: true}})
	expect.Equal(t, "tables with left-out rows", len(state.LeftOutRows()), 0)
}

func TestStreakIsSaved(t *testing.T) {
	t.Parallel()
	scenario(t, "one recovery", serial, nil, func(t *testing.T, c *connector) {
		state, streak := c.state(), evidence.Streak{Recoveries: 1, Last: time.Unix(1_800_000_000, 0)}
		state.Apply(evidence.StreakUpdated(streak))
		state.SaveTo(&c.saved, nil)
		expect.Equal(t, "streak", c.state().Streak(), streak)
	})
}

type smallStore struct {
	checkpoint.Store
	limit int
}

func (s smallStore) LedgerLimit() int { return s.limit }

// The position, the ledger and the tally may take one and a half times the store's limit for the ledger.
func TestTallyGivesWayInASmallStore(t *testing.T) {
	t.Parallel()
	scenario(t, "it has a baseline", serial, history{publish(sparse), upgrade, attach, publish("202-400/2")}, func(t *testing.T, c *connector) {
		saveIn := func(room int) string {
			const limit = 1500
			saved := checkpoint.Checkpoint{Position: source.Position(strings.Repeat("x", limit*3/2-len(c.saved.Ledger)-room))}
			c.state().SaveTo(&saved, smallStore{limit: limit})
			return saved.Tally
		}
		whole := c.saved.Tally
		expect.Equal(t, "the tally that just fits", saveIn(len(whole)), whole)
		shorter := saveIn(len(whole) - 1)
		require.Equal(t, "the baseline gives way first", shorter != "" && len(shorter) < len(whole), true)
		expect.Equal(t, "the shorter one that just fits", saveIn(len(shorter)), shorter)
		expect.Equal(t, "the tally that does not fit", saveIn(len(shorter)-1), "")
	})
}

func TestPeriodListsOnlyRowsThatWerePublished(t *testing.T) {
	t.Parallel()
	for _, tc := range []statusCase{
		{"a row is no event", serial, history{publish("1 3"), addNoise("2"), upgrade}, "1 earlier_settings, 3 earlier_settings"},
		{"a row has bypassed the log", keyless, history{publish("1"), bypass("2")}, "1 earlier_settings"},
		{"a younger row gets a listed id", serial, history{publish("1"), moveTo("b"), truncate, publish("1")}, ""},
		{"all rows were deleted", untimed, history{publish("2"), truncate, moveTo("b"), publish("1")}, ""},
		{"any row may be pending", keyless, history{publish("1"), insert("2"), func(c *connector) { c.log[1].Values = make([]source.Value, 3) }}, "1-2 earlier_settings"},
	} {
		scenario(t, tc.name, tc.shape, append(tc.history, moveTo("b")), func(t *testing.T, c *connector) {
			expect.Equal(t, "kept rows", c.kept(evidence.MayBeGone), tc.want)
		})
	}
}

func TestWitnessesAreSoughtOnlyInTheirTablesAndOnce(t *testing.T) {
	t.Parallel()
	scenario(t, "the left-out row is gone", serial, history{in("other"), bypass("7")}, func(t *testing.T, c *connector) {
		c.do(apply(evidence.Started{Table: outbox, LeftOut: setOf(c.rows)}), truncate)
		var asked []string
		tables := c.readTables()
		tables.Only = func(names []string) (database.TableReader, error) {
			asked = append(asked, names...)
			return tables.DB, nil
		}
		recorder := evidence.NewRecorder(evidence.RecorderConfig{Tables: tables, Counted: c.counted, Log: c.logger()})
		defer recorder.Close()
		recorder.Load(c.saved, true)
		for range 2 {
			recorder.Resume(t.Context(), c.at(), false, false)
		}
		expect.Equal(t, "the tables that were read", strings.Join(asked, " "), outbox)
	})
}

package evidence_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// statusCase has the verdicts by which purging and marking go.
type statusCase struct {
	name    string
	shape   shape
	history history
	want    string
}

func testStatuses(t *testing.T, cases []statusCase) {
	t.Helper()
	for _, tc := range cases {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			expect.Equal(t, "statuses", c.statuses(), tc.want)
		})
	}
}

// interrupt makes the position invalid for one tenant.
func interrupt(table string) step {
	return func(c *connector) {
		c.invalid = fault.Position(fault.CodePublicationLost, "", &tenant.Interruption{Problems: []tenant.Problem{{Table: table}}}, "interrupted")
	}
}

func TestProofOfACandidate(t *testing.T) {
	t.Parallel()
	testStatuses(t, []statusCase{
		{"it is before or after the position", serial, history{publish("1 3"), insert("2")}, "1 delivered, 2 pending/pending, 3 delivered"},
		{"another table's row with its id is pending", serial, history{publish("1"), in("other", insert("1")), insert("2")}, "1 delivered, 2 pending/pending"},
		{"its snapshot is unfinished", serial, history{publish("1"), func(c *connector) { c.uncovered = outbox }}, "1 pending/pending"},
		{"the unread log shows a table swap", serial, history{publish("1"), suspectInLog}, "1 unknown/gap"},
		{"that is another table's", serial, history{publish("1"), in("other", suspectInLog)}, "1 delivered"},
		{"its tenant is interrupted", serial, history{publish("1"), interrupt(outbox)}, "1 unknown/gap"},
		{"another tenant is", serial, history{publish("1"), interrupt("other")}, "1 delivered"},
		{"its id is in no span", serial, history{publish("1 3"), bypass("2")}, "1 delivered, 2 missing/unlogged, 3 delivered"},
		{"its time is in no span", uuids, history{publish("1"), bypass("2"), publish("3")}, "1 delivered, 2 missing/unlogged, 3 delivered"},
		{"it is younger than the row that was read", serial, history{publish("1-2"), remove("1"), bypass("1")}, "1 missing/unlogged, 2 delivered"},
		{"its creation time was moved back", uuids, history{publish("1-2"), remove("1"), backdate("1", time.Hour)}, "1-2 delivered"},
		{"its creation time is after all that were read", uuids, history{publish("1-2"), remove("2"), bypass("2")}, "1 delivered, 2 missing/unlogged"},
		{"the hashes show which row is a surplus", keyless, history{publish("1-3"), bypass("4")}, "1-3 delivered, 4 missing/unlogged"},
		{"there are too many rows for that", keyless, history{publish("1-30"), bypass("31")}, "1-31 unknown/unlogged"},
		{"the surplus is pending", keyless, history{publish("1-30"), insert("31")}, "1-30 delivered, 31 pending/pending"},
		{"a gap explains the surplus", keyless, history{insert("1"), jump, sealAll, publish("2-30")}, "1 unknown/gap, 2-30 delivered"},
		{"the surplus may precede the tally", keyless, history{publish("1"), upgrade, publish("2-30")}, "1-30 delivered"},
		{"it precedes the tally", serial, history{publish("1"), upgrade, publish("2")}, "1-2 delivered"},
		{"it is within the bounds of left-out rows", serial, history{leaveOutMany("1 3"), publish("2 4")}, "1-3 excluded/left_out at-start, 4 delivered"},
		{"it is left out, and any row may be parked", serial, history{leaveOut("1"), loseLetter}, "1 excluded/left_out"},
		{"it has the id of an older left-out row", serial, history{leaveOut("1"), truncate, publish("1")}, "1 excluded/left_out"},
		{"it has the id of an older row of a gap", serial, history{passOver("1"), truncate, publish("1")}, "1 unknown/gap"},
	})
}

func TestRowThatIsCommittedDuringACountIsNoSurplus(t *testing.T) {
	t.Parallel()
	scenario(t, "one row", keyless, history{publish("1-30")}, func(t *testing.T, c *connector) {
		table := maintained{c: c}
		candidates := table.all()
		c.onList = func() error {
			c.do(listable, insert("31"))
			return nil
		}
		p := c.proof(evidence.Candidates{Table: table, Rows: candidates})
		expect.Equal(t, "verdict", label(p.VerdictFor(c.table, &candidates[0])), "delivered")
	})
}

func TestSourcesDoubtKeepsARow(t *testing.T) {
	t.Parallel()
	for _, tc := range []statusCase{
		{"nothing else speaks against it", serial, history{publish("1")}, "unknown/attached"},
		{"it was never read", serial, history{bypass("1")}, "missing/attached"},
		{"it is in a gap", serial, history{publish("1"), jump}, "unknown/attached"},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			row := candidateOf(c.rows[0])
			row.Doubt = source.DoubtAttached
			expect.Equal(t, "verdict", label(c.proof().VerdictFor(c.table, row)), tc.want)
		})
	}
}

func TestVerdictForAnIDWithoutARow(t *testing.T) {
	t.Parallel()
	for _, tc := range []statusCase{
		{"it was read", serial, history{publish("1")}, "unknown"},
		{"it is pending", serial, history{insert("1")}, "pending/pending"},
		{"it is parked", serial, history{publish("1"), park("1")}, "parked/parked"},
		{"it may be parked", serial, history{publish("1"), loseLetter}, "unknown"},
		{"it was skipped", serial, history{publish("1"), skip("1")}, "excluded/skipped"},
		{"it was left out", serial, history{leaveOut("1")}, "unknown"},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			expect.Equal(t, "verdict", label(c.proof().VerdictForID(outbox, []byte("1"))), tc.want)
		})
	}
}

func TestProofReportsWhatTheUnreadLogShows(t *testing.T) {
	t.Parallel()
	child := source.TableStart{Table: "child", Unknown: true, Supplement: true, LeftOut: source.RowSet{Partial: true}}
	inLog := func(report source.TableStart) step {
		return func(c *connector) { c.logReports = append(c.logReports, report) }
	}
	for _, tc := range []struct {
		name             string
		history          history
		bypassed, awaits bool
		children         string
	}{
		{name: "nothing"},
		{name: "a table swap", history: history{suspectInLog}, bypassed: true, awaits: true},
		{name: "a swap that was read", history: history{suspect}, awaits: true},
		{name: "an adopted table", history: history{inLog(source.TableStart{Table: outbox, Unknown: true})}},
		{name: "more left-out rows", history: history{inLog(source.TableStart{Table: outbox, Supplement: true})}},
		{name: "a child table", history: history{inLog(child)}, children: "child"},
		{name: "a child table that was read", history: history{apply(evidence.Started(child))}, children: "child"},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			p := c.proof()
			expect.Equal(t, "rows may have bypassed the log", p.MayHaveBypassedLog(), tc.bypassed)
			expect.Equal(t, "a census is awaited", p.AwaitsCensus(), tc.awaits)
			expect.Equal(t, "a census is awaited without a log", c.proofWithoutLog().AwaitsCensus(), false)
			expect.Equal(t, "children", strings.Join(p.UnpublishedChildren(), " "), tc.children)

			c.saved.Refused = &checkpoint.Refused{}
			expect.Equal(t, "a census is awaited of a stopped connector", c.proof().AwaitsCensus(), false)
		})
	}
}

type tenants struct {
	tenant.Source
	names []string
}

func (t tenants) Tables(context.Context, source.Position) ([]string, error) { return t.names, nil }

func TestProofCoversAllTables(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		history history
		entries int
		tenants []string
		want    bool
	}{
		{name: "the one table is covered", entries: 1, want: true},
		{name: "one of two is", entries: 2},
		{name: "every tenant is", entries: 2, tenants: []string{outbox}, want: true},
		{name: "a tenant is waiting", entries: 1, tenants: []string{outbox, "new"}},
		{name: "an unlisted tenant is interrupted", history: history{interrupt("new")}, entries: 1, tenants: []string{outbox}},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			cfg := c.proverConfig()
			if tc.tenants != nil {
				cfg.Tenants = tenants{names: tc.tenants}
			}
			p, err := evidence.New(cfg).Prove(t.Context())
			require.NoError(t, "prove", err)
			expect.Equal(t, "all are covered", p.CoversAll(tc.entries), tc.want)
			expect.Equal(t, "uncovered tenants", strings.Join(p.Uncovered(), " "), when(tc.tenants != nil && !tc.want, "new"))
		})
	}
}

func useMapping(m evidence.Mapping) step { return func(c *connector) { c.mapping = m } }

var (
	byID      = useMapping(evidence.Mapping{RowID: "id"})
	byPayload = useMapping(evidence.Mapping{RowID: "payload"})
	filtered  = useMapping(evidence.Mapping{RowID: "id", Filtered: true})
)

func TestPurgingNeedsTheConnectorsMapping(t *testing.T) {
	t.Parallel()
	for _, tc := range []statusCase{
		{"it is the same", serial, nil, ""},
		{"the command has another row id", serial, history{byPayload}, `by "id", but the row id is now "payload"`},
		{"the connector has it too", serial, history{byPayload, restart}, ""},
		{"the connector has a filter", serial, history{filtered, restart, byID}, "OUTBOXD_FILTER_BY"},
		{"it has run without it since", serial, history{filtered, restart, byID, restart}, ""},
		{"none was recorded", serial, history{useMapping(evidence.Mapping{}), restart, byID}, ""},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			if err := c.proof().CheckMapping(c.table); tc.want == "" {
				expect.NoError(t, "check", err)
			} else {
				expect.ErrorText(t, err, tc.want)
			}
		})
	}
}

// Each case has the entries of two checkpoints, and the offsets of the letters that a Prover reads for the second.
func TestLettersAreReadAgainUnlessTheyWereOnlyAdded(t *testing.T) {
	t.Parallel()
	type entries = []checkpoint.Parked
	first := checkpoint.Parked{ID: "a", Next: 1, Last: 3, Events: 2}
	for _, tc := range []struct {
		name          string
		before, after entries
		want          []int64 // Next and Events of each entry
	}{
		{"nothing has changed", entries{first}, entries{first}, nil},
		{"the entry has grown", entries{first}, entries{{ID: "a", Next: 1, Last: 5, Events: 3}}, []int64{3, 1}},
		{"another entry is new", entries{first}, entries{first, {ID: "b", Next: 4, Last: 5, Events: 1}}, []int64{4, 1}},
		{"another entry was released", entries{first, {ID: "b"}}, entries{first}, []int64{1, 2}},
		{"it was parked again", entries{first}, entries{{ID: "a", Next: 1, Last: 3, Events: 2, Since: time.Unix(1, 0)}}, []int64{1, 2}},
		{"only its end has moved", entries{first}, entries{{ID: "a", Next: 1, Last: 5, Events: 2}}, []int64{1, 2}},
		{"only its count has grown", entries{first}, entries{{ID: "a", Next: 1, Last: 3, Events: 3}}, []int64{1, 3}},
		{"its end was unknown", entries{{ID: "a", Next: 1, Events: 1}}, entries{first}, []int64{1, 2}},
	} {
		scenario(t, tc.name, serial, nil, func(t *testing.T, c *connector) {
			cfg, letters := c.proverConfig(), &letterRequests{}
			cfg.DeadLetters = letters
			prover := evidence.New(cfg)
			for _, c.saved.Parked = range []entries{tc.before, tc.after} {
				*letters = nil
				_, err := prover.Prove(t.Context())
				require.NoError(t, "prove", err)
			}
			if !slices.Equal(*letters, tc.want) {
				t.Errorf("the letters that were read: got %v, want %v", *letters, tc.want)
			}
		})
	}
}

type letterRequests []int64

func (l *letterRequests) ParkedEvents(_ context.Context, entries []checkpoint.Parked, _ func(string, []byte)) ([]string, error) {
	for _, e := range entries {
		*l = append(*l, e.Next, int64(e.Events))
	}
	return nil, nil
}

func TestWithoutADeadLetterTopicAnyRowMayBeParked(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name  string
		entry checkpoint.Parked
		want  string
	}{
		{"an event of its table", checkpoint.Parked{Table: outbox}, "unknown/parked"},
		{"an event of another table", checkpoint.Parked{Table: "other"}, "delivered"},
		{"an aggregate", checkpoint.Parked{Table: "other", Key: []byte{}}, "unknown/parked"},
		{"a topic", checkpoint.Parked{Table: "other", Whole: true}, "unknown/parked"},
	} {
		scenario(t, tc.name, serial, history{publish("1")}, func(t *testing.T, c *connector) {
			cfg := c.proverConfig()
			cfg.DeadLetters, c.saved.Parked = nil, []checkpoint.Parked{tc.entry}
			p, err := evidence.New(cfg).Prove(t.Context())
			require.NoError(t, "prove", err)
			expect.Equal(t, "verdict", label(p.VerdictFor(c.table, candidateOf(c.rows[0]))), tc.want)
		})
	}
}

func TestRowsThatPurgingKeeps(t *testing.T) {
	t.Parallel()
	const expired, absent = evidence.MayBeGone, evidence.Absent
	intendUpdates := func(intended bool) step {
		return func(c *connector) {
			c.updates = intended
			restart(c)
		}
	}
	alterAny := func(c *connector) { c.recorder.Alter(outbox, [][]byte{nil}) }
	for _, tc := range []struct {
		name    string
		shape   shape
		history history
		record  evidence.Record
		want    string
	}{
		{"a row was updated", serial, history{publish("1-2"), alter("1"), restart}, expired, "1 altered"},
		{"an unknown row was updated", serial, history{publish("1"), alterAny, publish("2"), publish("3")}, expired, "1-2 unverified waivable"},
		{"a restart bounds such an update", serial, history{publish("1"), alterAny, restart, publish("2")}, expired, "1 unverified waivable"},
		{"updates were intended for a while", serial, history{publish("1"), alter("1"), intendUpdates(true), intendUpdates(false)}, expired, ""},
		{"the row id has changed after an update", serial, history{publish("1-2"), alter("1"), byPayload, restart, publish("3")}, expired, "1-2 unverified waivable"},
		{"the rows of a move", serial, history{publish("1"), moveTo("b"), publish("2")}, absent, "1 earlier_settings, 2 missing newly"},
		{"a late commit after a move", serial, history{publish("1 3"), moveTo("b"), publish("2")}, expired, "1 earlier_settings, 3 earlier_settings"},
		{"a late commit within a period's bounds", untimed, history{publish("1 3"), unlistable, moveTo("b"), publish("2 4")}, expired, "1-3 earlier_settings"},
		{"a period has only times", uuids, history{publish("1"), unlistable, moveTo("b"), publish("2")}, expired, "1 earlier_settings"},
		{"a period has no bounds", keyless, history{publish("1"), unlistable, moveTo("b"), publish("2")}, expired, "1-2 earlier_settings"},
		{"a detour has no bounds", keyless, history{moveTo("b"), publish("1"), unlistable, moveTo("a"), publish("2")}, expired, "1-2 earlier_settings"},
		{"a period precedes the tally", serial, history{publish("1"), upgrade, moveTo("b"), publish("2")}, expired, "1 earlier_settings"},
		{"another program's rows precede a move", serial, history{takeOver("1"), moveTo("b"), publish("2")}, expired, "1 earlier_settings"},
		{"they precede a detour", serial, history{takeOver("1"), moveTo("b"), publish("2"), moveTo("a")}, expired, "2 missing"},
		{"the command has an outdated topic", serial, history{publish("1"), moveTo("b"), publish("2"), configure("a")}, expired, "1 earlier_settings"},
		{"a move was given up", serial, history{publish("1"), moveTo("b"), giveUp, reloadLosses, publish("2")}, absent, "2 missing newly"},
		{"a later move was not", serial, history{publish("1"), moveTo("b"), giveUp, publish("2"), moveTo("c")}, absent, "2 earlier_settings"},
		{"a loss was given up", serial, history{publish("1-2"), lose("1"), giveUp, reloadLosses}, absent, "2 missing newly"},
		{"a loss has grown", serial, history{publish("1-3"), lose("1"), lose("3")}, expired, "1 missing, 3 missing"},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			expect.Equal(t, "kept rows", c.kept(tc.record), tc.want)
		})
	}
}

func TestErasedKeyKeepsItsRowWithoutAnAlarm(t *testing.T) {
	t.Parallel()
	scenario(t, "one row", serial, history{publish("1")}, func(t *testing.T, c *connector) {
		got := c.proof().ObjectionToPurging(c.losses, c.table, candidateOf(c.rows[0]), evidence.Sighting{Record: evidence.Absent, KeyUpdated: true})
		expect.Equal(t, "objection", got, evidence.Objection{Reason: evidence.ReasonAltered, Intended: true})
	})
}

func TestOtherProgramExcusesOnlyItsOwnRecords(t *testing.T) {
	t.Parallel()
	scenario(t, "a row was read before the takeover", serial, history{publish("1"), takeOver("2"), publish("3")}, func(t *testing.T, c *connector) {
		expect.Equal(t, "kept rows", c.kept(evidence.Differs), "1 altered, 3 altered")
	})
}

func TestSearchIsThoroughUnlessTheAbsenceChangesNothing(t *testing.T) {
	t.Parallel()
	h := history{publish("1"), moveTo("b"), publish("2-4"), alter("2"), lose("3")}
	scenario(t, "a moved, an altered, a lost and a plain row", serial, h, func(t *testing.T, c *connector) {
		p := c.proof()
		got := c.describe(func(listed source.Listed) string {
			row := candidateOf(listed)
			return words(when(p.IgnoresAbsence(c.table, row, "b"), "marking"), when(p.PurgingIgnoresAbsence(c.losses, c.table, row, "b"), "purging"),
				when(p.WentElsewhere(c.table, row), "elsewhere"))
		})
		expect.Equal(t, "who ignores the absence", got, "1 marking purging elsewhere, 2 marking purging, 3 purging")
	})
}

// The rows 1 to 3 went to the earlier topic. Purging finds a record of row 2 and deletes it.
func TestPurgingRemembersTheEndOfACopy(t *testing.T) {
	t.Parallel()
	const copied, notCopied = "1 delivered earlier elsewhere, 3 missing/vanished elsewhere", "1-3 delivered earlier elsewhere"
	for _, tc := range []struct {
		name    string
		history history
		record  ago // before the last commit there
		want    string
	}{
		{"the period lists the row", history{moveTo("b")}, -hour, copied},
		{"its record precedes the period's end", history{unlistable, moveTo("b")}, ago(time.Millisecond), copied},
		{"its record may follow it", history{unlistable, moveTo("b")}, 0, notCopied},
		{"the move was given up", history{moveTo("b"), giveUp}, hour, notCopied + " given-up"},
	} {
		scenario(t, tc.name, serial, append(history{publish("1-3")}, tc.history...), func(t *testing.T, c *connector) {
			seen := evidence.Sighting{Record: evidence.Present, Location: evidence.Location{Topic: "b", Committed: time.Now().Add(-time.Duration(tc.record))}}
			note := func(row int) bool { return c.proof().NoteCopy(c.losses, c.table, candidateOf(c.rows[row-1]), seen) }
			expect.Equal(t, "the note has changed", note(2), tc.want == copied)
			expect.Equal(t, "the same row changes it again", note(2), false)
			expect.Equal(t, "an earlier row changes it", note(1), false)
			c.do(remove("2"), reloadLosses)
			expect.Equal(t, "verdicts", c.audit(c.proof(), evidence.Cleanup{}).verdicts("", evidence.Absent), tc.want)
		})
	}
}

func TestCommandWithOtherSettings(t *testing.T) {
	t.Parallel()
	const prefix = "the connector has last published outbox with "
	with := func(change func(*evidence.Settings)) step { return func(c *connector) { change(&c.settings) } }
	for _, tc := range []struct {
		name    string
		history history
		want    evidence.Mismatch
	}{
		{"the same", nil, evidence.Mismatch{}},
		{"another payload type", history{with(func(s *evidence.Settings) { s.Payload = "jsonb" })}, evidence.Mismatch{}},
		{"another format", history{with(func(s *evidence.Settings) { s.Format = "envelope" })}, evidence.Mismatch{Found: prefix + "another format"}},
		{"a new topic", history{moveTo("b"), configure("c")}, evidence.Mismatch{Found: prefix + "another topic, key or id", OtherPlace: true}},
		{"an earlier topic", history{moveTo("b"), configure("a")}, evidence.Mismatch{Found: prefix + "another topic, key or id", OtherPlace: true, Outdated: true}},
		{"those of a recovery", history{configure("b"), recoverWith(plan{})}, evidence.Mismatch{}},
		{"those from before a recovery", history{configure("b"), recoverWith(plan{}), configure("a")}, evidence.Mismatch{}},
		{"those from before two recoveries", history{configure("b"), recoverWith(plan{}), configure("c"), recoverWith(plan{}), configure("a")}, evidence.Mismatch{}},
		{
			"those that the connector has left since", history{configure("b"), recoverWith(plan{}), restart, configure("a")},
			evidence.Mismatch{Found: prefix + "another topic, key or id", OtherPlace: true, Outdated: true},
		},
	} {
		scenario(t, tc.name, serial, append(history{publish("1")}, tc.history...), func(t *testing.T, c *connector) {
			p := c.proof()
			expect.Equal(t, "mismatch", c.audit(p, evidence.Cleanup{}).OtherSettings(p), tc.want)
			expect.Equal(t, "move", c.state().Move(t.Context(), c.today(), c.tables), when(tc.want.OtherPlace, tc.want.Found))
		})
	}
}

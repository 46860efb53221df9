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
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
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
		{"its snapshot is unfinished", serial, history{publish("1"), uncover(outbox)}, "1 pending/pending"},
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
		{"the source's doubt explains it", keyless, history{bypass("1"), publish("2-30"), func(c *connector) { c.doubted = []int{1} }}, "1-30 delivered"},
		{"a left-out row in a gap does not", keyless, history{leaveOut("1"), jump, sealAll, publish("2-30"), bypass("31")}, "1 excluded/left_out at-start, 2-31 unknown/unlogged"},
		{"a parked row does not", keyless, history{takeOver(""), publish("1-30"), park("1"), bypass("31")}, "1 parked/parked, 2-31 unknown/unlogged"},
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
			row.Doubt = database.DoubtAttached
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
		{"it may have been skipped", serial, history{skip("2"), rewrite(func(t *ledger.Table) { t.Exclusions[0].Rows = ledger.BoundsOf(&t.Exclusions[0].Rows) })}, "unknown"},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			expect.Equal(t, "verdict", label(c.proof().VerdictForID(outbox, []byte("1"))), tc.want)
		})
	}
}

func TestProofReportsWhatTheUnreadLogShows(t *testing.T) {
	t.Parallel()
	child := database.TableStart{Table: "child", Unknown: true, Supplement: true, LeftOut: source.RowSet{Partial: true}}
	inLog := func(report database.TableStart) step {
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
		{name: "an adopted table", history: history{inLog(database.TableStart{Table: outbox, Unknown: true})}},
		{name: "more left-out rows", history: history{inLog(database.TableStart{Table: outbox, Supplement: true})}},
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
				cfg.Log = fakeDatabase{c: c, tenants: tenants{names: tc.tenants}}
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
		{"an event was released, and one was added", entries{first}, entries{{ID: "a", Next: 2, Last: 5, Events: 3}}, []int64{2, 3}},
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
	acceptAsUnverified := func(rows string) step {
		return func(c *connector) {
			accepted := evidence.Exclusion{Kind: ledger.Unverified, Rows: setOf(c.selected(rows)), Accepted: true}
			c.do(rewrite(func(t *ledger.Table) { t.Exclusions = append(t.Exclusions, accepted) }))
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
		{"they have a list that lacks them", serial, history{takeOver("1"), publish("2"), moveTo("b"), publish("3"), moveTo("a")}, expired, "3 missing"},
		{"a skipped row is in no period", serial, history{publish("1"), moveTo("b"), publish("2"), skip("2")}, expired, "1 earlier_settings"},
		{"any row is unverified", serial, history{publish("1"), moveTo("b"), publish("2"), apply(evidence.TakenOver{})}, expired, "1 earlier_settings"},
		{"a recovery has left a row of a detour", serial, history{publish("1"), moveTo("b"), publish("2"), moveTo("a"), acceptAsUnverified("2")}, expired, "2 missing"},
		{"it has left a row of no period", serial, history{publish("2"), moveTo("b"), bypass("1"), acceptAsUnverified("1")}, expired, "1-2 earlier_settings"},
		{"a recovery has left a row that Kafka lacks", serial, history{insert("1"), recoverWith(plan{leave: "1"})}, absent, "1 missing waivable"},
		{"a release has published the first rows", serial, history{asRelease, publish("1"), moveTo("a"), publish("2"), moveTo("b")}, expired, "1-2 earlier_settings"},
		{"the command knows no settings", serial, history{publish("1"), moveTo("b"), configure("")}, expired, "1 earlier_settings"},
		{"the row id has changed after a move", serial, history{publish("1"), moveTo("b"), publish("2"), byPayload, restart, byID, restart}, expired, "1 earlier_settings"},
		{"a row of unknown settings was updated", serial, history{asRelease, publish("1"), alter("1"), moveTo("a"), publish("2")}, expired, "1 altered"},
		{"a row of a move was updated too", serial, history{publish("1"), alter("1"), moveTo("b")}, expired, "1 altered"},
		{"a lost row may have been updated", serial, history{publish("1"), lose("1"), alterAny}, expired, "1 missing"},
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
	for _, tc := range []struct {
		name     string
		history  history
		waivable bool
	}{
		{"it was published", history{publish("1")}, false},
		{"a recovery has left it", history{insert("1"), recoverWith(plan{leave: "1"})}, true},
	} {
		scenario(t, tc.name, serial, tc.history, func(t *testing.T, c *connector) {
			got := c.proof().ObjectionToPurging(c.losses, c.table, candidateOf(c.rows[0]), evidence.Sighting{Record: evidence.Absent, KeyUpdated: true})
			expect.Equal(t, "objection", got, evidence.Objection{Reason: evidence.ReasonAltered, Waivable: tc.waivable, Intended: true})
		})
	}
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
		got := c.describe(func(listed database.Listed) string {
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
	forgetEnd := rewrite(func(t *ledger.Table) { t.Periods[0].Until = time.Time{} })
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
		{"the period's end is unknown", history{unlistable, moveTo("b"), forgetEnd}, hour, notCopied},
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
		{"a new topic after a release", history{asRelease, publish("2"), moveTo("b"), configure("c"), usePayload("json")}, evidence.Mismatch{Found: prefix + "another topic, key or id", OtherPlace: true}},
		{"another cluster", history{useCluster("x"), restart, useCluster("y")}, evidence.Mismatch{Found: prefix + "another cluster than y", OtherPlace: true}},
		{"the cluster of a recovery", history{useCluster("x"), restart, useCluster("y"), recoverWith(plan{})}, evidence.Mismatch{}},
		{
			"those of a recovery that another has undone", history{configure("b"), recoverWith(plan{}), configure("a"), recoverWith(plan{}), configure("c")},
			evidence.Mismatch{Found: prefix + "another topic, key or id", OtherPlace: true},
		},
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

func TestRowIsACopyWithoutThePeriodsEndOnlyIfItIsOverAnHourOlder(t *testing.T) {
	t.Parallel()
	forgetEnd := rewrite(func(t *ledger.Table) { t.Periods[0].Until = time.Time{} })
	for pause, want := range map[time.Duration]bool{time.Hour - time.Second: false, time.Hour: true} {
		scenario(t, pause.String(), serial, history{publish("1"), wait(pause), publish("2"), unlistable, moveTo("b"), forgetEnd}, func(t *testing.T, c *connector) {
			seen := evidence.Sighting{Record: evidence.Present, Location: evidence.Location{Topic: "b", Committed: time.Now()}}
			expect.Equal(t, "it is noted as a copy", c.proof().NoteCopy(c.losses, c.table, candidateOf(c.rows[0]), seen), want)
		})
	}
}

// Each case proves the rows of the table twice. A count that is slow serves for a thousand times as long as it took.
func TestCountIsRepeatedUnlessItStillServes(t *testing.T) {
	t.Parallel()
	const slow = 51 * time.Millisecond
	for _, tc := range []struct {
		name            string
		shape           shape
		before, between history
		took            time.Duration
		want            int
	}{
		{name: "an exact span needs none", shape: serial},
		{name: "rows that are kept anyway need none", shape: keyless, before: history{park("1-30")}},
		{name: "it has included the rows", shape: keyless, want: 1},
		{name: "a quick one lacks a row", shape: keyless, between: history{publish("31")}, took: 50 * time.Millisecond, want: 2},
		{name: "a slow one does", shape: keyless, between: history{publish("31"), wait(50*time.Second - time.Millisecond)}, took: slow, want: 1},
		{name: "it has expired", shape: keyless, between: history{publish("31"), wait(50 * time.Second)}, took: slow, want: 2},
		{name: "the row follows its spans", shape: uuids, between: history{publish("31")}, took: slow, want: 2},
		{name: "a quick one has found a surplus", shape: keyless, before: history{bypass("31")}, want: 2},
		{name: "a slow one has", shape: keyless, before: history{bypass("31")}, took: slow, want: 1},
		{name: "a doubtful row may have hidden a surplus", shape: keyless, before: history{func(c *connector) { c.doubted = []int{1} }}, want: 2},
	} {
		scenario(t, tc.name, tc.shape, append(history{publish("1-30")}, tc.before...), func(t *testing.T, c *connector) {
			prover, table := evidence.New(c.proverConfig()), maintained{c: c}
			c.do(duringCensus(wait(tc.took)))
			first, err := prover.Prove(t.Context(), evidence.Candidates{Table: table, Rows: table.all()})
			require.NoError(t, "prove", err)
			expect.Equal(t, "the worker must rest", first.CountTime() > 0, tc.took == slow)
			c.do(tc.between...)
			_, err = prover.Prove(t.Context(), evidence.Candidates{Table: table, Rows: table.all()})
			require.NoError(t, "prove again", err)
			expect.Equal(t, "counts", c.listings, tc.want)
		})
	}
}

// flakyStore fails for some time.
type flakyStore struct {
	store
	until time.Time
	err   error
}

func (s flakyStore) Load(ctx context.Context) (checkpoint.Checkpoint, error) {
	if time.Now().Before(s.until) {
		return checkpoint.Checkpoint{}, s.err
	}
	return s.store.Load(ctx)
}

func TestStoreIsTriedForFifteenSeconds(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name   string
		outage time.Duration
		err    error
		want   string // a fault's code
	}{
		{"it returns in time", 15 * time.Second, errDenied, ""},
		{"it does not", 15*time.Second + time.Millisecond, errDenied, fault.CodeNotReached},
		{"it has a fault", time.Second, fault.Config(fault.CodeConfig, "", nil, "wrong"), fault.CodeConfig},
	} {
		scenario(t, tc.name, serial, nil, func(t *testing.T, c *connector) {
			cfg := c.proverConfig()
			cfg.Store = flakyStore{store{c: c}, time.Now().Add(tc.outage), tc.err}
			if _, err := evidence.New(cfg).Prove(t.Context()); tc.want == "" {
				expect.NoError(t, "prove", err)
			} else {
				expect.Fault(t, err, tc.want)
			}
		})
	}
}

func TestCommandWaitsOnlyForACheckpointThatMayMove(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		between func(*connector) // two proofs
		want    time.Duration
	}{
		{"it has stood still", func(*connector) {}, 0},
		{"it has moved since", func(c *connector) { c.do(read, insert("2")) }, time.Second},
		{"it has passed the log's end", func(c *connector) { c.do(read) }, 0},
		{"it is paused", func(c *connector) { c.saved.Paused = &checkpoint.Paused{} }, 0},
	} {
		scenario(t, tc.name, serial, history{insert("1")}, func(t *testing.T, c *connector) {
			cfg := c.proverConfig()
			cfg.Wait = time.Second
			prover := evidence.New(cfg)
			waited := func() time.Duration {
				began := time.Now()
				_, err := prover.Prove(t.Context())
				require.NoError(t, "prove", err)
				return time.Since(began)
			}
			expect.Equal(t, "the first wait", waited(), time.Second)
			tc.between(c)
			expect.Equal(t, "the second wait", waited(), tc.want)
		})
	}
}

// failingScan is a log whose scans fail. It takes a step before each of them.
type failingScan struct {
	fakeDatabase
	before step
	err    error
	scans  *int
}

func (f failingScan) ScanLog(context.Context, source.Position, string, func([]source.Row) error) error {
	*f.scans++
	f.c.do(f.before)
	return f.err
}

func TestScanIsRepeatedOnlyIfThatCanHelp(t *testing.T) {
	t.Parallel()
	stay, advance := func(*connector) {}, func(c *connector) { c.position++ }
	lost := fault.Position(fault.CodePositionLost, "", nil, "lost")
	noRoom := fault.Config(fault.CodeServerSetting, "", nil, "no room")
	for _, tc := range []struct {
		name      string
		before    step
		err       error
		longWait  time.Duration
		scans     int
		wantError string
	}{
		{"the connector keeps releasing the log", advance, database.ErrAdvanced, 0, 30, database.ErrAdvanced.Error()},
		{"the position keeps looking lost", advance, lost, 0, 30, "lost"},
		{"it is lost, and stays", stay, lost, 0, 1, "lost"},
		{"another instance has released the log", stay, database.ErrAdvanced, 0, 1, "not the connector's current one"},
		{"a tenant is interrupted too", interrupt(outbox), database.ErrAdvanced, 0, 1, "not the connector's current one"},
		{"the position is invalid too", func(c *connector) { c.invalid = lost }, database.ErrAdvanced, 0, 1, "lost"},
		{"the server has no room", stay, noRoom, 0, 1, "no room"},
		{"it has none after a long wait", stay, noRoom, time.Second, 2, "no room"},
		{"waiting does not help with another error", advance, errDenied, time.Second, 1, errDenied.Error()},
	} {
		scenario(t, tc.name, serial, history{insert("1-40")}, func(t *testing.T, c *connector) {
			cfg, scans := c.proverConfig(), 0
			cfg.Log, cfg.LongWait = failingScan{fakeDatabase{c: c}, tc.before, tc.err, &scans}, tc.longWait
			_, err := evidence.New(cfg).Prove(t.Context())
			expect.ErrorText(t, err, tc.wantError)
			expect.Equal(t, "scans", scans, tc.scans)
		})
	}
}

func TestProofExplainsWhyNoRowIsDelivered(t *testing.T) {
	t.Parallel()
	for _, tc := range []statusCase{
		{"rows are delivered", serial, history{publish("1"), insert("2"), park("1")}, ""},
		{"the snapshot is unfinished", serial, history{uncover(outbox)}, "the connector has not finished"},
		{"the log lacks the id column", serial, history{insert("1"), useMapping(evidence.Mapping{RowID: "new"})}, "any row may be pending"},
		{"a letter has expired", serial, history{loseLetter}, "any row may be parked"},
	} {
		scenario(t, tc.name, tc.shape, tc.history, func(t *testing.T, c *connector) {
			got := c.proof().Obstacle(outbox)
			expect.Prefix(t, "obstacle", got, tc.want)
			expect.Equal(t, "there is an obstacle", got != "", tc.want != "")
		})
	}
}

func TestProofKeepsTheFaultOfAnInterruptedTenant(t *testing.T) {
	t.Parallel()
	scenario(t, "one tenant", serial, history{interrupt("other")}, func(t *testing.T, c *connector) {
		expect.ErrorIs(t, c.proof().Interruption, c.invalid)
	})
}

func TestBoundsOfALossDoNotExcuseAnotherTopic(t *testing.T) {
	t.Parallel()
	scenario(t, "they were given up", serial, history{loseMany("10-2010/2"), giveUp}, func(t *testing.T, c *connector) {
		for topic, want := range map[string]bool{"a": true, "b": false} {
			expect.Equal(t, "the absence is ignored in topic "+topic, c.proof().PurgingIgnoresAbsence(c.losses, c.table, c.lostRow(11), topic), want)
		}
	})
}

// indexed is a maintained table whose ranges can be read.
type indexed struct {
	maintained
	read   *[]database.ColumnRange
	serves bool
	err    error
}

func (i indexed) ReadRange(_ context.Context, r database.ColumnRange, _ int) ([]database.Candidate, bool, error) {
	*i.read = append(*i.read, r)
	return i.all(), i.serves, i.err
}

func TestTableIsCountedOnlyIfNoIndexServesItsSpans(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name   string
		serves bool
		err    error
		counts int
	}{
		{"an index serves", true, nil, 0},
		{"none does", false, nil, 1},
		{"the query fails", true, errDenied, 0},
	} {
		scenario(t, tc.name, serial, history{publish(sparse)}, func(t *testing.T, c *connector) {
			var ranges []database.ColumnRange
			table := indexed{maintained{c: c}, &ranges, tc.serves, tc.err}
			_, err := evidence.New(c.proverConfig()).Prove(t.Context(), evidence.Candidates{Table: table, Rows: table.all()[:1]})
			expect.ErrorIs(t, err, tc.err)
			expect.Equal(t, "counts of the table", c.listings, tc.counts)
			require.Equal(t, "queries of a range", len(ranges), 1)
			expect.Equal(t, "the range", ranges[0], database.ColumnRange{Column: "id", First: "2", Last: "200"})
		})
	}
}

func TestWorkerDoesNotRestOnAnIntent(t *testing.T) {
	t.Parallel()
	scenario(t, "the log is empty", serial, nil, func(t *testing.T, c *connector) {
		cfg, saves := c.proverConfig(), []checkpoint.Checkpoint{{}, c.saved}
		cfg.Store, cfg.Next = nil, func(context.Context, checkpoint.Checkpoint) (next checkpoint.Checkpoint, _ error) {
			next, saves = saves[0], saves[1:]
			return next, nil
		}
		p, err := evidence.New(cfg).Prove(t.Context())
		require.NoError(t, "prove", err)
		expect.Equal(t, "position", p.Checkpoint.Position, c.at())
	})
}

func TestCopyEndsWhereEitherTheNoteOrTheTableShows(t *testing.T) {
	t.Parallel()
	for name, s := range map[string]shape{"ids": untimed, "times": uuids} {
		for noted, found := range map[int]string{2: "4", 4: "2"} {
			scenario(t, name+", and row "+found+" has a record", s, history{publish("1-5"), moveTo("b")}, func(t *testing.T, c *connector) {
				seen := evidence.Sighting{Record: evidence.Present, Location: evidence.Location{Topic: "b", Committed: time.Now()}}
				c.proof().NoteCopy(c.losses, c.table, candidateOf(c.rows[noted-1]), seen)
				expect.Contains(t, "verdicts", c.audit(c.proof(), evidence.Cleanup{}).verdicts(found, evidence.Absent), " delivered earlier elsewhere, 5 missing")
			})
		}
	}
}

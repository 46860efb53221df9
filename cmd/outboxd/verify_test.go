package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/verify"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
)

func TestWhichKindsAreDifferences(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		kind                     compare.Kind
		against, allowDuplicates bool
		differs                  bool
	}{
		{compare.Missing, false, true, true},
		{compare.Altered, false, true, true},
		{compare.OutOfOrder, false, true, true},
		{compare.Duplicate, false, false, true},
		{compare.Duplicate, false, true, false},
		{compare.Extra, false, false, false},
		{compare.Extra, true, false, true},
	} {
		err := differenceError(compare.Report{Counts: map[compare.Kind]int64{tc.kind: 2}}, tc.against,
			tc.allowDuplicates)
		if !tc.differs {
			if err != nil {
				t.Errorf("%+v: got %v, want no error", tc, err)
			}
			continue
		}
		if !fault.Is(err, fault.CodeVerifyDiffers) {
			t.Errorf("%+v: got %v, want the code %s", tc, err, fault.CodeVerifyDiffers)
		}
		expect.Equal(t, fmt.Sprintf("%+v: exit code", tc), fault.ExitCode(err), fault.ExitFailure)
	}
}

func TestUndecidedEventsFailWithTheirOwnCode(t *testing.T) {
	t.Parallel()
	err := differenceError(compare.Report{Counts: map[compare.Kind]int64{compare.Undecided: 50, compare.Pending: 1}},
		false, true)
	if !fault.Is(err, fault.CodeVerifyUndecided) {
		t.Fatalf("undecided alone: got %v, want the code %s", err, fault.CodeVerifyUndecided)
	}
	expect.Equal(t, "undecided alone: exit code", fault.ExitCode(err), fault.ExitFailure)
	expect.Contains(t, "undecided alone", err.Error(), "50 events")

	err = differenceError(compare.Report{Counts: map[compare.Kind]int64{compare.Undecided: 50, compare.Missing: 1}},
		false, true)
	if !fault.Is(err, fault.CodeVerifyDiffers) {
		t.Fatalf("with a difference: got %v, want the code %s", err, fault.CodeVerifyDiffers)
	}
	expect.Contains(t, "with a difference", err.Error(), "1 event is missing")
}

func differenceError(r compare.Report, against, allowDuplicates bool) error {
	o := verifyOptions{allowDuplicates: allowDuplicates}
	if against {
		o.Against = "shadow."
	}
	_, err := summarizeReport(r, o)
	return err
}

// summarizeReport returns the text for a report without examples, and its error.
func summarizeReport(r compare.Report, o verifyOptions) (string, error) {
	o.addEnvFile = new(process).addEnvFile
	return verifyText(r, nil, nil, o)
}

func TestVerifyVerdict(t *testing.T) {
	t.Parallel()
	type counts = map[compare.Kind]int64
	created := time.Date(2026, 3, 10, 1, 0, 0, 0, time.UTC)
	for _, tc := range []struct {
		report       compare.Report
		wait         bool
		verdict, fix string // no fix: it succeeds
	}{
		{compare.Report{CaughtUp: true}, true, "Verified: there are no rows", ""},
		{
			compare.Report{
				CaughtUp: true,
				Events:   3,
				Matched:  1,
				Counts:   counts{compare.Expired: 1, compare.Skipped: 1},
			},
			true,
			"Verified: 2 events delivered, and none is missing or pending; 1 excluded (skipped",
			"",
		},
		{
			compare.Report{Counts: counts{compare.Pending: 5}},
			false,
			"Pending: the table has no rows to compare, and the log has 5 events",
			"",
		},
		{
			compare.Report{Counts: counts{compare.Pending: 5}},
			true,
			"Not verified: the table has no rows to compare, and the log has 5 events",
			"outboxd status",
		},
		{
			compare.Report{Events: 1, Matched: 1, WhyLogNotRead: "there is no checkpoint"},
			true,
			"Not verified: the log may hold events",
			"connector's environment",
		},
		{
			compare.Report{CaughtUp: true, Counts: counts{compare.Missing: 1}, OldestAbsent: created},
			false,
			"Not verified: 1 event is missing from Kafka.",
			"`outboxd recover --since 2026-03-08`",
		},
		{
			compare.Report{
				CaughtUp:         true,
				Counts:           counts{compare.Undecided: 1},
				Unverified:       1,
				NewestUnverified: created,
			},
			false,
			"Not verified: it is unknown whether 1 event reached Kafka.",
			"--since 2026-03-10T01:00:01Z`",
		},
	} {
		verdict, err := summarizeReport(tc.report, verifyOptions{wait: waitFlag{on: tc.wait}})
		expect.Prefix(t, "first line", verdict, tc.verdict)
		switch {
		case tc.fix == "":
			if err != nil {
				t.Errorf("%s: got %v, want no error", tc.verdict, err)
			}
		case err == nil:
			t.Errorf("%s: no error, want one with the fix %q", tc.verdict, tc.fix)
		default:
			expect.Contains(t, tc.verdict+": fix", fault.As(err).Fix.String(), tc.fix)
		}
	}
}

func TestDuplicatesAloneAreNoLoss(t *testing.T) {
	t.Parallel()
	type counts = map[compare.Kind]int64
	for _, c := range []struct {
		counts    counts
		wait      bool
		risk, fix string
	}{
		{counts{compare.Duplicate: 3}, true, "No event is missing.", "--allow-repeats"},
		{counts{compare.Duplicate: 3, compare.Pending: 1}, false, "No event was found missing, but the connector has yet to deliver 1 event.", "--allow-repeats"},
		{counts{compare.Duplicate: 3, compare.Pending: 1}, true, keepRows.Risk, "outboxd status"},
		{counts{compare.Duplicate: 3, compare.Undecided: 1}, true, keepRows.Risk, "outboxd recover"},
		{counts{compare.Duplicate: 3, compare.Missing: 1}, true, keepRows.Risk, "outboxd recover"},
		{counts{compare.Altered: 1, compare.Undecided: 1}, true, keepRows.Risk, "outboxd recover"},
	} {
		_, err := summarizeReport(compare.Report{Events: 9, CaughtUp: true, Counts: c.counts}, verifyOptions{wait: waitFlag{on: c.wait}})
		if !fault.Is(err, fault.CodeVerifyDiffers) {
			t.Fatalf("%v: got %v, want the code %s", c.counts, err, fault.CodeVerifyDiffers)
		}
		expect.Equal(t, fmt.Sprint(c.counts, ": risk"), display.Of(fault.As(err)).Risk, c.risk)
		expect.Contains(t, fmt.Sprint(c.counts, ": fix"), fault.As(err).Fix.String(), c.fix)
	}
}

func TestOnlyAMissingEventNeedsARecoveryBeforeTheCensus(t *testing.T) {
	t.Parallel()
	for kind, command := range map[compare.Kind]string{
		compare.Altered:   "outboxd verify --wait",
		compare.Duplicate: "outboxd verify --wait",
		compare.Missing:   "outboxd recover",
	} {
		counts := map[compare.Kind]int64{kind: 1, compare.Undecided: 1}
		report := compare.Report{Events: 9, CaughtUp: true, Counts: counts, UndecidedTables: 1, AwaitsCensus: true}
		err := differenceError(report, false, false)
		if !fault.Is(err, fault.CodeVerifyDiffers) {
			t.Fatalf("%s: got %v, want the code %s", kind, err, fault.CodeVerifyDiffers)
		}
		fix := fault.As(err).Fix.String()
		expect.Contains(t, fmt.Sprint(kind, ": fix"), fix, command)
		expect.Equal(t, fmt.Sprint(kind, ": advises a recovery"), strings.Contains(fix, "outboxd recover"), kind == compare.Missing)
	}
}

func TestVerifyText(t *testing.T) {
	t.Parallel()
	type counts = map[compare.Kind]int64
	delivered := verify.Answer{ID: "42", Status: evidence.Delivered, Detail: "there"}
	unknown := compare.Finding{Kind: compare.Undecided, Topic: "t", ID: "7", Partition: -1, Detail: "why"}
	for name, c := range map[string]struct {
		report        compare.Report
		findings      []compare.Finding
		id, aggregate string
		answers       []verify.Answer
		want          []string
	}{
		"a pass": {report: compare.Report{Events: 2}, want: []string{"Verified: 2 events delivered, and none is missing or pending."}},
		"purged rows": {report: compare.Report{Events: 2, Counts: counts{compare.Extra: 36}}, want: []string{
			"Verified: 2 events delivered, and none is missing or pending.",
			"Kafka also has 36 records without a row (purged, deleted or another producer's).",
		}},
		"a failure": {
			report:   compare.Report{Events: 3, Counts: counts{compare.Undecided: 1, compare.Pending: 4}, RowlessPending: 4},
			findings: []compare.Finding{unknown},
			want: []string{
				"Not verified: it is unknown whether 1 event reached Kafka.",
				"Of the 3 rows compared, 2 are delivered, and 1 is unknown.",
				"Besides those, 4 events are pending in the log.",
				"Unknown (why):",
				"  event 7, topic t",
			},
		},
		"unlogged rows that may be deleted": {
			report:   compare.Report{Events: 3, Counts: counts{compare.Undecided: 1}, RowlessUndecided: 1, UndecidedTables: 1, Unlogged: true},
			findings: []compare.Finding{{Kind: compare.Undecided, Partition: -1, Detail: "table outbox: why"}},
			want: []string{
				"Not verified: some rows never reached the log, so events may be missing from Kafka.",
				"Of the 3 rows compared, 3 are delivered.",
				"Unknown:",
				"  table outbox: why",
			},
		},
		"a move to another cluster": {
			report: compare.Report{Events: 5, Counts: counts{compare.Expired: 3}, Earlier: 3, Elsewhere: 3, Offers: []evidence.Offer{{OnlyCluster: true}}},
			want: []string{
				"Verified: 5 events delivered, and none is missing or pending.",
				"That includes 3 events that only the earlier Kafka cluster has: consumers must read them there, or you must send every event again with `outboxd replay --where true`.",
			},
		},
		"an aggregate with a parked event": {
			report:    compare.Report{Events: 2, Counts: counts{compare.Parked: 1}},
			aggregate: "a",
			answers:   []verify.Answer{delivered, {ID: "43", Status: evidence.Parked}},
			want: []string{
				"Event 42 is delivered: there.",
				"Event 43 is parked.",
				"Not all of these events have reached consumers: 1 is delivered, and 1 is parked.",
				"Parked events reach consumers only once they are released. To see the cause and",
				"the fix, run:",
				"  outboxd parked list",
			},
		},
		"one event under load": {
			report: compare.Report{Events: 1, Counts: counts{compare.Pending: 5}, RowlessPending: 5},
			id:     "42", answers: []verify.Answer{delivered}, want: []string{"Event 42 is delivered: there."},
		},
		"no row has the id": {id: "42", want: []string{"Nothing to verify: no selected row has an id in this range."}},
	} {
		o := verifyOptions{addEnvFile: new(process).addEnvFile}
		o.FromID, o.ToID, o.Aggregates = c.id, c.id, strings.Fields(c.aggregate)
		c.report.CaughtUp = true
		got, _ := verifyText(c.report, c.answers, collectExamples(t, c.findings).first, o)
		expect.Equal(t, name, got, strings.Join(c.want, "\n")+"\n")
	}
}

func collectExamples(t *testing.T, findings []compare.Finding) *examples {
	t.Helper()
	var found examples
	_, err := found.collect(func() (compare.Report, error) {
		for _, f := range findings {
			_ = found.add(f) // only a file can fail
		}
		return compare.Report{}, nil
	})
	expect.NoError(t, "collect", err)
	return &found
}

func TestVerifyListsTheFirstMissingEventsAndCountsTheRest(t *testing.T) {
	t.Parallel()
	var findings []compare.Finding
	for i := range 755 {
		id := i*101%755 + 1 // each id once, in no order
		f := compare.Finding{Kind: compare.Parked, Topic: "orders", ID: fmt.Sprint(id), Partition: -1}
		if id <= 170 {
			f.Kind, f.Detail = compare.Missing, "the topic does not exist"
		}
		findings = append(findings, f)
	}
	topics := []string{"orders"}
	report := compare.Report{
		Events: 775, Counts: map[compare.Kind]int64{compare.Missing: 170, compare.Parked: 585}, CaughtUp: true, NeedsRecovery: true,
		MissingTopics: topics, AbsentTopics: topics, DeletedTopics: topics, BrokenTopics: []string{`topic "orders"`},
	}
	want := `Not verified: topic "orders" was deleted, and 170 events are missing from Kafka.
Of the 775 rows compared, 20 are delivered, 585 are parked, and 170 are missing.
Missing:
`
	for id := range listedExamples {
		want += fmt.Sprintf("  event %d, topic orders\n", id+1)
	}
	got, err := verifyText(report, nil, collectExamples(t, findings).first, verifyOptions{addEnvFile: new(process).addEnvFile})
	expect.Equal(t, "text", got, want+"  and 160 more; --out FILE writes all of them\n")
	expect.Equal(t, "commands", strings.Join(fault.As(err).Commands(), ";"), "outboxd recover")
}

func TestVerifyNamesTheFlagsForOneEvent(t *testing.T) {
	t.Parallel()
	code, _, stderr := run(t, env(t), "verify", "--id", "order 42")
	expect.Equal(t, "exit code", code, 2)
	expect.Contains(t, "the error", stderr, "outboxd verify --from-id 'order 42' --to-id 'order 42'", "header:NAME")
}

func TestDuplicatesDoNotCrowdOutMissingEvents(t *testing.T) {
	t.Parallel()
	duplicates := slices.Repeat([]compare.Finding{{Kind: compare.Duplicate}}, shownExamples)
	shown := collectExamples(t, append(duplicates, compare.Finding{Kind: compare.Missing})).shown()
	expect.Equal(t, "examples", len(shown), shownExamples)
	expect.Equal(t, "the first example", shown[0].Kind, compare.Missing)
}

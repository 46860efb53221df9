package main

import (
	"fmt"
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
	expect.Contains(t, "with a difference", err.Error(), "1 missing, 50 unknown")
}

func differenceError(r compare.Report, against, allowDuplicates bool) error {
	o := verifyOptions{allowDuplicates: allowDuplicates}
	if against {
		o.Against = "shadow."
	}
	_, err := summarizeReport(r, o)
	return err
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
			"Undecided: the table has no rows to compare, and the log has 5 events",
			"outboxd status",
		},
		{
			compare.Report{Events: 1, Matched: 1, WhyLogNotRead: "there is no checkpoint"},
			true,
			"Undecided: the log may hold events",
			"connector's environment",
		},
		{
			compare.Report{CaughtUp: true, Counts: counts{compare.Missing: 1}, OldestAbsent: created},
			false,
			"Differences: 1 missing",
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
			"Undecided: ",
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
	shown := []compare.Finding{{Kind: compare.Undecided, Topic: "t", ID: "7", Partition: -1, Detail: "why"}, {Kind: compare.Extra, Topic: "t", ID: "1"}}
	delivered := []verify.Answer{{ID: "42", Status: evidence.Delivered, Detail: "there"}}
	for name, c := range map[string]struct {
		events  int64
		counts  counts
		id      string
		answers []verify.Answer
		want    []string
	}{
		"a pass": {events: 2, want: []string{"Verified: 2 events delivered, and none is missing or pending."}},
		"purged rows": {events: 2, counts: counts{compare.Extra: 36}, want: []string{
			"Verified: 2 events delivered, and none is missing or pending.",
			"36 records without a row (purged, deleted or another producer's)",
		}},
		"a failure": {events: 2, counts: counts{compare.Extra: 36, compare.Undecided: 1}, want: []string{
			"Undecided: no differences were found, but the status of 1 event is unknown.",
			"delivered    2",
			"unknown      1",
			"36 records without a row (purged, deleted or another producer's)",
			"  unknown      t id 7 (why)",
		}},
		"one event under load": {events: 1, counts: counts{compare.Pending: 5}, id: "42", answers: delivered, want: []string{"Event 42 is delivered: there."}},
		"no row has the id":    {id: "42", want: []string{"Nothing to verify: no selected row has an id in this range."}},
	} {
		var o verifyOptions
		o.FromID, o.ToID = c.id, c.id
		got, _ := verifyText(compare.Report{Events: c.events, Matched: c.events, CaughtUp: true, Counts: c.counts}, c.answers, shown, o)
		expect.Equal(t, name, got, strings.Join(c.want, "\n")+"\n")
	}
}

func TestVerifyNamesTheFlagsForOneEvent(t *testing.T) {
	t.Parallel()
	code, _, stderr := run(t, env(t), "verify", "--id", "order 42")
	expect.Equal(t, "exit code", code, 2)
	expect.Contains(t, "the error", stderr, "outboxd verify --from-id 'order 42' --to-id 'order 42'", "header:NAME")
}

func TestDuplicatesDoNotCrowdOutMissingEvents(t *testing.T) {
	var found examples
	_, err := found.collect(func() (compare.Report, error) {
		for range shownExamples {
			_ = found.add(compare.Finding{Kind: compare.Duplicate}) // only a file can fail
		}
		return compare.Report{}, found.add(compare.Finding{Kind: compare.Missing})
	})
	expect.NoError(t, "collect", err)
	shown := found.shown()
	expect.Equal(t, "examples", len(shown), shownExamples)
	expect.Equal(t, "the last example", shown[len(shown)-1].Kind, compare.Missing)
}

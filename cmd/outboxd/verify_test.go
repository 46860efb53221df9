package main

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/delivery/compare"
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
		err := differenceError(compare.Report{Counts: map[compare.Kind]int64{tc.kind: 2}}, tc.against, tc.allowDuplicates)
		if fault.Is(err, fault.CodeVerifyDiffers) != tc.differs || tc.differs && fault.ExitCode(err) != fault.ExitFailure || !tc.differs && err != nil {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}

func TestUndecidedEventsFailWithTheirOwnCode(t *testing.T) {
	t.Parallel()
	err := differenceError(compare.Report{Counts: map[compare.Kind]int64{compare.Undecided: 50, compare.Pending: 1}}, false, true)
	if !fault.Is(err, fault.CodeVerifyUndecided) || fault.ExitCode(err) != fault.ExitFailure || !strings.Contains(err.Error(), "50 events") {
		t.Errorf("undecided alone: %v", err)
	}
	err = differenceError(compare.Report{Counts: map[compare.Kind]int64{compare.Undecided: 50, compare.Missing: 1}}, false, true)
	if !fault.Is(err, fault.CodeVerifyDiffers) || !strings.Contains(err.Error(), "1 missing, 50 undecided") {
		t.Errorf("with a difference: %v", err)
	}
}

package main

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/verify"
)

func TestWhichKindsAreDifferences(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		kind                     verify.Kind
		against, allowDuplicates bool
		differs                  bool
	}{
		{verify.Missing, false, true, true},
		{verify.Altered, false, true, true},
		{verify.OutOfOrder, false, true, true},
		{verify.Duplicate, false, false, true},
		{verify.Duplicate, false, true, false},
		{verify.Extra, false, false, false},
		{verify.Extra, true, false, true},
	} {
		err := differenceError(verify.Report{Counts: map[verify.Kind]int64{tc.kind: 2}}, tc.against, tc.allowDuplicates)
		if fault.Is(err, fault.CodeVerifyDiffers) != tc.differs || tc.differs && fault.ExitCode(err) != fault.ExitFailure || !tc.differs && err != nil {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}

func TestUndecidedEventsFailWithTheirOwnCode(t *testing.T) {
	t.Parallel()
	err := differenceError(verify.Report{Counts: map[verify.Kind]int64{verify.Undecided: 50, verify.Pending: 1}}, false, true)
	if !fault.Is(err, fault.CodeVerifyUndecided) || fault.ExitCode(err) != fault.ExitFailure || !strings.Contains(err.Error(), "50 events") {
		t.Errorf("undecided alone: %v", err)
	}
	err = differenceError(verify.Report{Counts: map[verify.Kind]int64{verify.Undecided: 50, verify.Missing: 1}}, false, true)
	if !fault.Is(err, fault.CodeVerifyDiffers) || !strings.Contains(err.Error(), "1 missing, 50 undecided") {
		t.Errorf("with a difference: %v", err)
	}
}

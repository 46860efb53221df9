package harness

import (
	"os"
	"slices"
)

// ExtraCases reports whether tests should run the cases that their usual tier leaves out, instead of the usual ones.
// Command suite finds the tests that have such cases by the names of this file's functions.
func ExtraCases() bool { return os.Getenv("OUTBOXD_TEST_EXTRA") != "" }

// SelectsCase reports whether a case belongs to this run, given whether it is a usual one.
func SelectsCase(usual bool) bool { return usual != ExtraCases() }

// SelectCases returns the usual cases, or the rest of all in a run of the extra cases.
func SelectCases[T comparable](all []T, usual ...T) []T {
	if !ExtraCases() {
		return usual
	}
	return slices.DeleteFunc(slices.Clone(all), func(c T) bool { return slices.Contains(usual, c) })
}

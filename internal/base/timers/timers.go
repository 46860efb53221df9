// Package timers lets the end-to-end tests shorten the timers that they would otherwise wait for.
//
// The choice is made when the binary is linked, so no setting can shorten a timer of a released binary:
//
//	go build -ldflags '-X github.com/outboxd/outboxd/internal/base/timers.short=true' ./cmd/outboxd
//
// test/README.md names the test that runs each of these timers in real time.
package timers

import (
	"strconv"
	"time"
)

var (
	short         string
	searchSpeedup string // an integer
)

// Choose returns usual or, in a binary that was linked with short timers, inTests.
func Choose(usual, inTests time.Duration) time.Duration {
	if short == "true" {
		return inTests
	}
	return usual
}

// ChooseForSearch is Choose for the timers of the search for unlogged rows. The stress tests link a binary in which only
// those are short, because they depend on the length of the others.
func ChooseForSearch(usual, inTests time.Duration) time.Duration {
	if speedup, err := strconv.Atoi(searchSpeedup); err == nil {
		return usual / time.Duration(speedup)
	}
	return Choose(usual, inTests)
}

// Package timers lets the end-to-end tests shorten the timers that they would otherwise wait for.
//
// The choice is made when the binary is linked, so no setting can shorten a timer of a released binary:
//
//	go build -ldflags '-X github.com/outboxd/outboxd/internal/base/timers.short=true' ./cmd/outboxd
//
// test/README.md names the test that runs each of these timers in real time.
package timers

import "time"

var short string

// Choose returns usual or, in a binary that was linked with short timers, inTests.
func Choose(usual, inTests time.Duration) time.Duration {
	if short == "true" {
		return inTests
	}
	return usual
}

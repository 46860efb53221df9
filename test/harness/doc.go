// Package harness runs the real binary against real services: it builds and
// starts the binary, makes databases and topics for one test and removes them,
// stops and kills services, and waits for what must happen.
//
// The services' addresses come from the environment, as `make test` sets it:
// OUTBOXD_TEST_KAFKA, OUTBOXD_TEST_POSTGRES and so on, and OUTBOXD_TEST_CTL, the
// program that stops and starts them. A service that is missing fails the test.
package harness

import (
	"crypto/rand"
	"encoding/hex"
	"os"
	"testing"
	"time"
)

// Patience is how long anything may take before a test gives up. Waits end when
// what they wait for happens, so it only bounds what is broken.
const Patience = 5 * time.Minute

// Long reports whether full repetition counts and real durations are asked for.
func Long() bool { return os.Getenv("OUTBOXD_TEST_LONG") != "" }

// Repetitions is the number of repetitions: the second in a long run, else the first.
func Repetitions(short, long int) int {
	if Long() {
		return long
	}
	return short
}

// Unique returns prefix with a random end: a name nobody else uses.
func Unique(prefix string) string {
	b := make([]byte, 4)
	_, _ = rand.Read(b)
	return prefix + hex.EncodeToString(b)
}

// Eventually asks until done says yes, or ends the test.
func Eventually(t testing.TB, what string, done func() bool) {
	t.Helper()
	if !within(Patience, done) {
		t.Fatalf("waited %v for this: %s", Patience, what)
	}
}

// Never watches for a while that something does not happen. A wrong answer
// takes a fault that shows itself later than that.
func Never(t testing.TB, what string, bad func() bool) {
	t.Helper()
	if within(2*time.Second, bad) {
		t.Errorf("this happened: %s", what)
	}
}

// within polls less and less often, so that tests that wait leave the processors to those that work.
func within(limit time.Duration, done func() bool) bool {
	late := time.After(limit)
	for pause := 5 * time.Millisecond; !done(); pause = min(pause*5/4, 100*time.Millisecond) {
		select {
		case <-time.After(pause):
		case <-late:
			return done()
		}
	}
	return true
}

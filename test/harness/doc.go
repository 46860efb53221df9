// Package harness runs the outboxd binary against real servers. It builds and starts the binary, creates and removes
// each test's databases and topics, stops and kills servers, and waits for conditions.
//
// Server addresses come from the environment that `make test` sets up: OUTBOXD_TEST_KAFKA, OUTBOXD_TEST_POSTGRES and so
// on. OUTBOXD_TEST_CTL names the program that starts and stops the servers. A missing server fails the test.
package harness

import (
	"crypto/rand"
	"encoding/hex"
	"os"
	"testing"
	"time"
)

// Patience is the timeout of every wait. A wait ends as soon as its condition holds, so only failing tests take this
// long. The default is 5 minutes; OUTBOXD_TEST_PATIENCE overrides it.
const Patience = 5 * time.Minute

// Long reports whether tests should use full repetition counts and real durations.
func Long() bool { return os.Getenv("OUTBOXD_TEST_LONG") != "" }

// Repetitions returns long if Long reports true, and short otherwise.
func Repetitions(short, long int) int {
	if Long() {
		return long
	}
	return short
}

// Unique returns prefix with a random suffix.
func Unique(prefix string) string {
	b := make([]byte, 4)
	_, _ = rand.Read(b)
	return prefix + hex.EncodeToString(b)
}

// Eventually polls until done returns true. It stops the test after Patience; what describes the condition.
func Eventually(t testing.TB, what string, done func() bool) {
	t.Helper()
	if !pollUntil(Patience, done) {
		t.Fatalf("timed out after %v waiting until %s", Patience, what)
	}
}

// Never fails the test if bad returns true within two seconds. It cannot detect a fault that appears later.
func Never(t testing.TB, what string, bad func() bool) {
	t.Helper()
	if pollUntil(2*time.Second, bad) {
		t.Errorf("unexpected: %s", what)
	}
}

// pollUntil reports whether done returned true within limit. It backs off, so that waiting tests use little CPU.
func pollUntil(limit time.Duration, done func() bool) bool {
	timeout := time.After(limit)
	for pause := 5 * time.Millisecond; !done(); pause = min(pause*5/4, 100*time.Millisecond) {
		select {
		case <-time.After(pause):
		case <-timeout:
			return done()
		}
	}
	return true
}

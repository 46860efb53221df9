package harness

import (
	"fmt"
	"os"
	"testing"
	"time"
)

// Patience is the timeout of every wait. A wait ends as soon as its condition holds, so only failing tests take this
// long. The default is 5 minutes; OUTBOXD_TEST_PATIENCE overrides it.
var Patience = patienceFromEnv()

func patienceFromEnv() time.Duration {
	value := os.Getenv("OUTBOXD_TEST_PATIENCE")
	if value == "" {
		return 5 * time.Minute
	}
	d, err := time.ParseDuration(value)
	if err != nil || d <= 0 {
		panic(fmt.Sprintf("OUTBOXD_TEST_PATIENCE=%s: want a positive duration, such as 30s", value))
	}
	return d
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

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

// Eventually polls until done returns true; what describes the condition. It stops the test after Patience, or when a
// process that the test depends on has died.
func Eventually(t testing.TB, what string, done func() bool) {
	t.Helper()
	if err := await(t, done); err != nil {
		t.Fatalf("waiting until %s: %v", what, err)
	}
}

// await is Eventually with an error instead of a stop.
func await(t testing.TB, done func() bool) error {
	watch := newDeathWatch(t)
	var death error
	ended := pollUntil(Patience, func() bool {
		if done() {
			return true
		}
		death = watch.check()
		return death != nil
	})
	if !ended {
		return fmt.Errorf("timed out after %v", Patience)
	}
	return death
}

// Never fails the test if bad returns true within two seconds. It cannot detect a fault that appears later.
func Never(t testing.TB, what string, bad func() bool) {
	t.Helper()
	if pollUntil(2*time.Second, bad) {
		t.Errorf("unexpected: %s", what)
	}
}

// pollUntil reports whether done returned true within limit. It backs off, and a slow check, such as one that runs a
// command, is followed by a longer pause. Waiting tests then leave the CPU to what they wait for.
func pollUntil(limit time.Duration, done func() bool) bool {
	timeout := time.After(limit)
	for pause := 5 * time.Millisecond; ; pause = min(pause*5/4, 100*time.Millisecond) {
		began := time.Now()
		if done() {
			return true
		}
		took := min(time.Since(began), 250*time.Millisecond)
		select {
		case <-time.After(max(pause, took)):
		case <-timeout:
			return done()
		}
	}
}

package creation

import (
	"testing"
	"time"
	_ "time/tzdata"
)

func TestAssumedClock(t *testing.T) {
	t.Parallel()
	const h = time.Hour
	now := time.Date(2026, 1, 15, 12, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		server, newest      time.Duration // offsets from UTC and from now
		columnDefault       string
		guess, lower, upper time.Duration
	}{
		"UTC throughout":            {0, -20 * time.Minute, "now()", 0, 0, 0},
		"local time in the west":    {-8 * h, -8 * h, "CURRENT_TIMESTAMP(3)", -8 * h, -8 * h, 0},
		"UTC in the west":           {-8 * h, 0, "now()", 0, -8 * h, 0},
		"local time in the east":    {9 * h, 9 * h, "now()", 9 * h, 0, 9 * h},
		"UTC in the east":           {9 * h, 0, "now()", 9 * h, 0, 9 * h},
		"western application":       {0, -8 * h, "now()", 0, -8 * h, 0},
		"eastern application":       {0, 5*h + 30*time.Minute, "now()", 5*h + 30*time.Minute, 0, 14 * h},
		"idle table":                {0, -48 * h, "now()", 0, -12 * h, 0},
		"written by an application": {0, 0, "", 0, 0, 14 * h},
	} {
		clock := Assume(Evidence{Default: c.columnDefault, Zones: Zones("SYSTEM", now, c.server), Now: now, Newest: now.Add(c.newest)})
		guess, lower, upper := now.Sub(clock.Instant(now)), clock.Lower(now).Sub(now), clock.Upper(now).Sub(now)
		if guess != c.guess || lower != c.lower || upper != c.upper {
			t.Errorf("%s: offset %s, from %s to %s", name, guess, lower, upper)
		}
	}
}

// The hour after 02:00 occurs twice in Berlin on that day.
func TestBoundsCoverTheRepeatedHour(t *testing.T) {
	t.Parallel()
	at := func(hour, minute int) time.Time { return time.Date(2026, 10, 25, hour, minute, 0, 0, time.UTC) }
	clock := Known(Zones("Europe/Berlin", at(0, 0), 2*time.Hour)[0])
	if lower := clock.Lower(at(0, 30)); lower.After(at(2, 0)) {
		t.Errorf("the lower bound %s omits the second 02:00", lower)
	}
	if upper := clock.Upper(at(1, 10)); upper.Before(at(3, 0)) {
		t.Errorf("the upper bound %s omits the first 02:59", upper)
	}
	if got := clock.Instant(at(12, 0)); !got.Equal(at(11, 0)) {
		t.Errorf("noon was at %s", got)
	}
}

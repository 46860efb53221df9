package cmdline

import (
	"testing"
	"time"
)

func TestParseDurationAcceptsDays(t *testing.T) {
	for text, want := range map[string]time.Duration{"7d": 168 * time.Hour, "1d12h": 36 * time.Hour, "0d": 0, "90m": 90 * time.Minute,
		"1.5d": 36 * time.Hour, "7 days": 168 * time.Hour, "7D": 168 * time.Hour, "2w": 336 * time.Hour, "1h 30min": 90 * time.Minute, "250 MS": 250 * time.Millisecond,
		"PT0.5S": 500 * time.Millisecond, "PT5M": 5 * time.Minute, "P1DT12H": 36 * time.Hour} {
		if got, err := ParseDuration(text); got != want || err != nil {
			t.Errorf("ParseDuration(%q) = %s, %v; want %s", text, got, err, want)
		}
	}
	for _, text := range []string{"", "d", "-1d", "1M", "P1M", "P", "PT", "1 month", "1,5d", "1d-1h", "1dd", "999999d", "65535d2562047h"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("ParseDuration(%q) = %s, want an error", text, got)
		}
	}
}

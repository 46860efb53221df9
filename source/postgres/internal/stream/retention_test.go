package stream

import (
	"math"
	"testing"
	"time"
)

func TestTimeToLimit(t *testing.T) {
	t.Parallel()
	var w retentionTracker
	at := time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)
	sample := func(after time.Duration, bytes int64) float64 { return w.trackLimit(at.Add(after), &bytes).Seconds() }
	if got := sample(0, 1000); !math.IsInf(got, 1) {
		t.Errorf("one sample: %v", got)
	}
	if got := sample(10*time.Second, 900); got != 90 {
		t.Errorf("100 bytes in 10 s, 900 left: %v", got)
	}
	if got := sample(20*time.Second, 1000); !math.IsInf(got, 1) {
		t.Errorf("the slot moved: %v", got)
	}
	if got := sample(trendWindow+20*time.Second, 880); got != 880 {
		t.Errorf("120 bytes in the last two minutes, 880 left: %v", got)
	}
	if got := sample(time.Hour, -5); got != 0 {
		t.Errorf("past the limit: %v", got)
	}
	if w.trackLimit(at, nil) != nil || len(w.samples) != 0 {
		t.Error("a limit is reported although the server has none")
	}
}

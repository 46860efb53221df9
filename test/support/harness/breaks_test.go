package harness

import (
	"strings"
	"testing"
)

func TestBreakIsFalseUntilItsLossIsAllowed(t *testing.T) {
	t.Parallel()
	for name, report := range map[string]string{
		"by the producer": `{"level":"error","msg":"` + BreakMessage + `; publishing goes on","topic":"TOPIC"}`,
		"in a JSON log":   `{"level":"warn","fix":"Only if no consumer still needs the events that topic \"TOPIC\" lost before 2026-01-02"}`,
		"across lines":    "Different: topic \"TOPIC\" lost\nrecords, so events may be missing.",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			topic := Unique("orders-")
			text := strings.ReplaceAll(report, "TOPIC", topic)
			before, after := &Process{newLine: make(chan struct{})}, &Process{newLine: make(chan struct{})}
			AllowLoss(Unique("another-"))
			before.add(text)
			AllowLoss(topic)
			after.add(text)
			if got := before.FalseBreak(); got != text {
				t.Errorf("before the loss, the false break is %q, want %q", got, text)
			}
			if got := after.FalseBreak(); got != "" {
				t.Errorf("after the loss, the false break is %q, want none", got)
			}
		})
	}
}

package creation

import (
	"fmt"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func TestAnAssumedZoneIsLoggedOnceIfItIsInDoubt(t *testing.T) {
	t.Parallel()
	for columnDefault, want := range map[string]int{"": 1, "now()": 0} {
		core, logs := observer.New(zap.WarnLevel)
		clock := Assume(Evidence{Default: columnDefault, Zones: []*time.Location{time.UTC}, Now: time.Now()})
		var notices Notices
		for i := range 180 {
			notices.Log(zap.New(core), clock, fmt.Sprintf("tenant_%d.outbox", i), "created_at")
		}
		if logs.Len() != want {
			t.Errorf("default %q: %d warnings, want %d", columnDefault, logs.Len(), want)
		}
	}
}

package manifests

import (
	"fmt"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
)

// The unit must not restart after errors that need an operator, and must allow time to drain.
func TestSystemdUnitRestartAndStopPolicy(t *testing.T) {
	unit, err := os.ReadFile("../systemd/outboxd.service")
	if err != nil {
		t.Fatal(err)
	}
	value := func(name string) string {
		found := regexp.MustCompile(`(?m)^`+name+`=(.*)$`).FindAllStringSubmatch(string(unit), -1)
		if len(found) != 1 {
			t.Fatalf("%s is set %d times, want once", name, len(found))
		}
		return found[0][1]
	}
	if got, want := value("RestartPreventExitStatus"), fmt.Sprint(fault.ExitConfig, fault.ExitPosition, fault.ExitRefused); got != want {
		t.Errorf("RestartPreventExitStatus = %s, want %s", got, want)
	}
	settings, _, err := config.Load([]string{"OUTBOXD_SOURCE_URL=postgres://relay@db/shop", "OUTBOXD_KAFKA_BROKERS=kafka:9092"})
	if err != nil {
		t.Fatal(err)
	}
	if limit, err := time.ParseDuration(value("TimeoutStopSec")); err != nil || limit < settings.DrainTimeout+10*time.Second {
		t.Errorf("TimeoutStopSec = %v, want 10s more than the drain timeout %v: %v", limit, settings.DrainTimeout, err)
	}
}

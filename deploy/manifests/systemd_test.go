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

// The unit restarts nothing that a restart does not mend, and leaves a drain its time.
func TestSystemdUnit(t *testing.T) {
	unit, err := os.ReadFile("../systemd/outboxd.service")
	if err != nil {
		t.Fatal(err)
	}
	value := func(name string) string {
		found := regexp.MustCompile(`(?m)^`+name+`=(.*)$`).FindAllStringSubmatch(string(unit), -1)
		if len(found) != 1 {
			t.Fatalf("%s is there %d times", name, len(found))
		}
		return found[0][1]
	}
	if got, want := value("RestartPreventExitStatus"), fmt.Sprint(fault.ExitConfig, fault.ExitPosition, fault.ExitRefused); got != want {
		t.Errorf("it restarts unless the exit code is one of %s, want %s", got, want)
	}
	settings, _, err := config.Load([]string{"OUTBOXD_SOURCE_URL=postgres://relay@db/shop", "OUTBOXD_KAFKA_BROKERS=kafka:9092"})
	if err != nil {
		t.Fatal(err)
	}
	if limit, err := time.ParseDuration(value("TimeoutStopSec")); err != nil || limit < settings.DrainTimeout+10*time.Second {
		t.Errorf("it is killed after %v, and drains for %v: %v", limit, settings.DrainTimeout, err)
	}
}

// Package oldservers runs the binary against database versions that outboxd does not support.
package oldservers

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

func TestUnsupportedVersionsAreRejected(t *testing.T) {
	for service, texts := range map[string][]string{
		"postgres13": {"PostgreSQL 13", "PostgreSQL 14 or newer"},
		"mysql57":    {"MySQL 5.7", "MySQL 8.0 or later"},
	} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, service)
			db := harness.NewDatabase(t, service)
			db.CreateOutbox(t, harness.Plain)
			o := harness.Outbox{Env: map[string]string{
				"OUTBOXD_SOURCE_URL": db.URL("cdc"), "OUTBOXD_SINK": "stdout", "OUTBOXD_CHECKPOINT": "file:checkpoint.json",
			}}
			for _, command := range []string{"check", "run"} {
				out := o.Run(t, 2, command)
				for _, text := range texts {
					if !strings.Contains(out, text) {
						t.Errorf("the output of outboxd %s lacks %q:\n%s", command, text, out)
					}
				}
			}
		})
	}
}

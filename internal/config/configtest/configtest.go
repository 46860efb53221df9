// Package configtest builds configurations for unit tests.
package configtest

import (
	"path/filepath"
	"testing"

	"github.com/outboxd/outboxd/internal/config"
)

// Load returns a configuration with unreachable loopback servers and a checkpoint file in a temporary directory.
// Entries of env (NAME=value) override those settings.
func Load(t *testing.T, env ...string) *config.Config {
	t.Helper()
	c, _, err := config.Load(append([]string{
		"OUTBOXD_SOURCE_URL=postgres://relay@127.0.0.1:1/shop", "OUTBOXD_KAFKA_BROKERS=127.0.0.1:1",
		"OUTBOXD_CHECKPOINT=file:" + filepath.Join(t.TempDir(), "checkpoint"),
	}, env...))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

package pgsource

import (
	"testing"

	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

func TestListFirstStopsAtItsLimit(t *testing.T) {
	t.Parallel()
	sourcesuite.ListFirstStopsAtItsLimit(t, backend)
}

func TestRereadsByIndexOrNotAtAll(t *testing.T) {
	t.Parallel()
	sourcesuite.RereadsByIndexOrNotAtAll(t, backend, "ALTER TABLE outbox ALTER payload TYPE jsonb USING payload::jsonb")
}

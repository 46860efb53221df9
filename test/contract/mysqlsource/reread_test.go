package mysqlsource

import (
	"testing"

	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

func TestListFirstStopsAtItsLimit(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) { sourcesuite.ListFirstStopsAtItsLimit(t, backend(server, nil)) })
}

func TestRereadsByIndexOrNotAtAll(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		sourcesuite.RereadsByIndexOrNotAtAll(t, backend(server, nil), "ALTER TABLE outbox MODIFY payload BLOB")
	})
}

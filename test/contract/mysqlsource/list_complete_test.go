package mysqlsource

import (
	"testing"

	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

func TestListKeepsToItsBounds(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) { sourcesuite.ListKeepsToItsBounds(t, backend(server, nil)) })
}

func TestListFailsWhenCutShort(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) { sourcesuite.ListFailsWhenCutShort(t, backend(server, nil)) })
}

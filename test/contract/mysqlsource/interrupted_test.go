package mysqlsource

import (
	"testing"

	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

func TestFirstStartContinuesAfterACut(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		sourcesuite.FirstStartContinuesAfterACut(t, backend(server, nil), func(sourcesuite.Subject) {}) // a start creates nothing
	})
}

package pgsource

import (
	"testing"

	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

func TestListGivesWayToDDL(t *testing.T) {
	t.Parallel()
	sourcesuite.ListGivesWayToDDL(t, backend)
}

package mysqlsource

import (
	"testing"

	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

func TestListGivesWayToDDL(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) { sourcesuite.ListGivesWayToDDL(t, backend(server, nil)) })
}

package mysqlsource

import (
	"testing"

	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

func TestSummariesAgreeWithListings(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) { sourcesuite.SummariesAgreeWithListings(t, backend(server, nil)) })
}

func TestSkimmedListingRecognizesPooledIDs(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		sourcesuite.SkimmedListingRecognizesPooledIDs(t, backend(server, nil))
	})
}

package pgsource

import (
	"testing"

	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

func TestSummariesAgreeWithListings(t *testing.T) {
	t.Parallel()
	sourcesuite.SummariesAgreeWithListings(t, backend)
}

func TestSkimmedListingRecognizesPooledIDs(t *testing.T) {
	t.Parallel()
	sourcesuite.SkimmedListingRecognizesPooledIDs(t, backend)
}

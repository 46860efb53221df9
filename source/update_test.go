package source

import "testing"

func TestUpdatesOfAPollingRelayAreIgnoredInAnySpelling(t *testing.T) {
	t.Parallel()
	for column, want := range map[string]OnUpdate{"processed_at": UpdateIgnore, "processedAt": UpdateIgnore, "ProcessedOnUtc": UpdateIgnore, "createdAt": UpdateWarn} {
		if got := OnUpdate("").For(&Table{Columns: []Column{{Name: column}}}); got != want {
			t.Errorf("%s: %s, want %s", column, got, want)
		}
	}
}

package debezium

import "testing"

func TestUnrelatedOptionGetsNoSuggestion(t *testing.T) {
	t.Parallel()
	for _, option := range []string{"frobnicate", "retries.unlimited"} {
		if got := suggest(option, []string{"slot.name", "topic.prefix"}); got != "" {
			t.Errorf("%s%s", option, got)
		}
	}
}

package evidence

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
)

// Retention and compaction cannot explain the absence of a record that was never sent to the topic.
func TestRowOfADetourIsMissingWhateverKafkaShows(t *testing.T) {
	t.Parallel()
	for history, want := range map[string]Status{"aba": Missing, "a-a": Missing, "abc": Delivered} {
		for _, record := range []Record{Absent, Overdue, MayBeGone, Superseded} {
			p := proofAfter(t, history, idsUpTo)
			got := auditOf(p).VerdictFor(p, publishedRow(15), record).Status
			expect.Equal(t, fmt.Sprintf("%s, with record %v", history, record), got, want)
		}
	}
}

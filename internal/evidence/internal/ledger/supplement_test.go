package ledger

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/source/database"
)

// A resumed snapshot knows nothing about the rows that were omitted before it.
func TestSupplementDoesNotStartRecord(t *testing.T) {
	var l Ledger
	start := database.TableStart{Table: "outbox", Supplement: true}
	start.LeftOut.Add([]byte("9"), time.Time{})
	l.Start(start)
	for id, want := range map[string]Kind{"1": Unverified, "9": LeftOut} {
		if got := l.Lookup("outbox", []byte(id), time.Time{}).Kind; got != want {
			t.Errorf("row %s is %q, want %q", id, got, want)
		}
	}
}

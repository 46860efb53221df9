package topic

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
)

// The fixture has the records of a series of transactions, with the run of x in a long ledger shortened.
func TestLedgerRecords(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", maxInlineLedger)
	s := Open(Config{}, zap.NewNop())
	var saved []byte
	c := checkpointtest.Samples()[1]
	for i, ledger := range []string{`{"a":1}`, long + "1", long + "1", long + "2", ""} {
		c.Ledger = ledger
		for _, r := range s.Records(c) {
			saved = fmt.Appendf(saved, "%d %s %s\n", i, r.Key, bytes.ReplaceAll(r.Value, []byte(long), []byte("x…")))
		}
		s.Saved(c)
	}
	k, v := encode(kindPurged, checkpoint.Checkpoint{Name: c.Name, SavedAt: c.SavedAt})
	checkpointtest.Golden(t, "testdata/ledger.txt", fmt.Appendf(saved, "- %s %s\n", k, v))
}

func TestAlteredInlineLedgerIsRejected(t *testing.T) {
	t.Parallel()
	_, value := Encode(checkpoint.Checkpoint{Name: "orders", Ledger: "intact"})
	if v, err := decode(kindCheckpoint, value); err != nil || v.Ledger != "intact" {
		t.Fatal(v, err)
	}
	if _, err := decode(kindCheckpoint, bytes.Replace(value, []byte("intact"), []byte("intacT"), 1)); err == nil {
		t.Error("an altered ledger was accepted")
	}
}

package txn

import (
	"context"
	"maps"
	"testing"
)

// openCheckpoint is a checkpoint with this header, in a transaction that is still open.
type openCheckpoint string

func (c openCheckpoint) Header(context.Context, string) ([]byte, bool, error) {
	return []byte(c), true, nil
}

func TestEpochsHeaderFormatAndRoundTrip(t *testing.T) {
	t.Parallel()
	const stored = `{"a":{"0":3,"10":-2,"2":0},"b":{"1":7}}`
	epochs := leaderEpochs{{"a", 0}: 3, {"a", 2}: 0, {"a", 10}: markerMissing, {"b", 1}: 7}
	if got := epochs.header().Value; string(got) != stored {
		t.Errorf("header = %s, want %s", got, stored)
	}
	m := Manager{cfg: Config{CheckpointTopic: "checkpoints", Checkpoints: openCheckpoint(stored)}}
	epochs[partition{"checkpoints", 0}] = markerMissing
	if got, open, err := m.checkpointPartitions(t.Context()); !maps.Equal(got, epochs) || !open || err != nil {
		t.Errorf("got %v, %t, %v; want %v, true", got, open, err, epochs)
	}
}

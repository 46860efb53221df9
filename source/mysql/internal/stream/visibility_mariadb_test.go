package stream

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// The transaction ends at b.2:500, and the last checkpoint event of that file at 540. Only the last sample of a case covers it.
func TestCommitPositionEvidence(t *testing.T) {
	t.Parallel()
	at := func(file string, offset, groups uint64) client.CommitStatus {
		return client.CommitStatus{At: binlog.Coordinates{File: file, Offset: offset}, Groups: groups}
	}
	checkpoint := at("b.2", 540, 1)
	held := checkpoint
	held.AwaitsReplica = true
	for name, samples := range map[string][]client.CommitStatus{
		"its own commit":                  {at("b.2", 400, 1), at("b.2", 400, 1), at("b.2", 500, 2)},
		"a later commit":                  {at("b.2", 900, 1)},
		"overtaken by a checkpoint event": {held, held, held, at("b.2", 500, 2)},
		"followed by a checkpoint event":  {checkpoint, held, checkpoint, checkpoint},
		"overtaken by a rotation":         {at("b.3", 300, 1), at("b.3", 300, 1), at("b.3", 400, 2), at("b.3", 300, 3)},
	} {
		p := commitPositionProof{
			target: binlog.Coordinates{File: "b.2", Offset: 500},
			search: client.CheckpointSearch{Oldest: "b.2", End: 540, Next: binlog.FileStart("b.2")},
		}
		for i, s := range samples {
			if got := p.applySample(s, time.Unix(1, 0).Add(time.Duration(i)*client.CommitSettleTime)); got != (i == len(samples)-1) {
				t.Errorf("%s: sample %d covers it: %v", name, i, got)
			}
		}
	}
}

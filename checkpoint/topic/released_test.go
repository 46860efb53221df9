package topic

import (
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/release/storedtest"
	"github.com/outboxd/outboxd/internal/base/require"
)

// Package internal/selftest/stored loads the checkpoints and notes. These are the records that a Load does not return.
func TestRecordsOfEachReleaseAreKnown(t *testing.T) {
	t.Parallel()
	for _, f := range storedtest.All(t) {
		for _, r := range f.Checkpoints {
			k, value := r.Bytes()
			expect.Equal(t, f.String()+": "+string(k)+" is a known key", isCheckpointKey(string(k)), true)
			if value != nil {
				_, err := decode(strings.TrimPrefix(string(k), key(f.Name, "")), value)
				expect.NoError(t, f.String()+": decode "+string(k), err)
			}
		}
	}
}

func TestKilledInstanceOfEachReleaseIsFencedByItsClaim(t *testing.T) {
	t.Parallel()
	for _, f := range storedtest.All(t) {
		if f.Store != "topic" || !f.Facts.Killed || !f.Since("0.3.0") { // the first release with claims
			continue
		}
		t.Run(f.String(), func(t *testing.T) {
			t.Parallel()
			log := &fakeLog{segment: len(f.Checkpoints)}
			for _, r := range f.Checkpoints {
				k, value := r.Bytes()
				log.batches = append(log.batches, &sarama.RecordBatch{FirstOffset: r.Offset, ProducerID: r.Producer, Records: []*sarama.Record{{Key: k, Value: value}}})
				log.end = r.Offset + 1
			}
			found := newScan(log.fetch)
			found.prefix = claimPrefix(f.Name, kindCheckpoint)
			require.NoError(t, "scan", found.backwards(log.end, key(f.Name, kindCheckpoint))) // to the start, as it does not collect that key

			killed := f.Checkpoints[len(f.Checkpoints)-1].Producer
			writers := found.writers(f.Name, kindCheckpoint)
			expect.Equal(t, "writers to fence", len(writers), 1)
			expect.Equal(t, "the writer", writers[claimKey(f.Name, kindCheckpoint, killed)], writer{id: killed})
		})
	}
}

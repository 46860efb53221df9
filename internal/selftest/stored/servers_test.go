package stored

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/file"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/internal/base/release/storedtest"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const checkpointTopic = "checkpoints"

// openStore returns the real store on a copy of the fixture's files, or on a broker that has its records.
func openStore(t *testing.T, f storedtest.Fixture) checkpoint.Store {
	t.Helper()
	if f.Store == "topic" {
		conn := kafkaconn.Cluster{Brokers: []string{startBroker(t, f.Checkpoints)}}
		store := topic.Open(topic.Config{Conn: conn, Topic: checkpointTopic, Name: f.Name}, zap.NewNop())
		t.Cleanup(func() { _ = store.Close() })
		return store
	}
	dir := t.TempDir()
	for name, text := range f.Files {
		require.NoError(t, "copy a file", os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	return file.New(filepath.Join(dir, storedtest.CheckpointFile), f.Name)
}

// startBroker returns the address of a broker that answers every fetch with all the records.
func startBroker(t *testing.T, records []storedtest.Record) string {
	t.Helper()
	end := records[len(records)-1].Offset + 1
	block := &sarama.FetchResponseBlock{HighWaterMarkOffset: end, LastStableOffset: end}
	for _, r := range records {
		key, value := r.Bytes()
		block.RecordsSet = append(block.RecordsSet, &sarama.Records{RecordBatch: &sarama.RecordBatch{
			Version: 2, FirstOffset: r.Offset, ProducerID: r.Producer, FirstTimestamp: time.Unix(1, 0), MaxTimestamp: time.Unix(1, 0),
			Records: []*sarama.Record{{Key: key, Value: value}},
		}})
	}

	const fetchKey, listOffsetsKey, metadataKey, describeConfigsKey = 1, 2, 3, 32
	fetched := &sarama.FetchResponse{Version: 11, Blocks: map[string]map[int32]*sarama.FetchResponseBlock{checkpointTopic: {0: block}}}
	settings := &sarama.DescribeConfigsResponse{Version: 2, Resources: []*sarama.ResourceResponse{{
		Type: sarama.TopicResource, Name: checkpointTopic, Configs: []*sarama.ConfigEntry{{Name: "cleanup.policy", Value: "compact"}},
	}}}
	broker := sarama.NewMockBroker(t, 1)
	t.Cleanup(broker.Close)
	broker.SetHandlerByMap(map[string]sarama.MockResponse{
		"ApiVersionsRequest": sarama.NewMockApiVersionsResponse(t).SetApiKeys([]sarama.ApiVersionsResponseKey{
			{ApiKey: fetchKey, MaxVersion: fetched.Version}, {ApiKey: listOffsetsKey, MaxVersion: 4},
			{ApiKey: metadataKey, MaxVersion: 7}, {ApiKey: describeConfigsKey, MaxVersion: settings.Version},
		}),
		"MetadataRequest":        sarama.NewMockMetadataResponse(t).SetBroker(broker.Addr(), 1).SetLeader(checkpointTopic, 0, 1),
		"DescribeConfigsRequest": sarama.NewMockWrapper(settings),
		"FetchRequest":           sarama.NewMockWrapper(fetched),
		"OffsetRequest": sarama.NewMockOffsetResponse(t).
			SetOffset(checkpointTopic, 0, sarama.OffsetNewest, end).
			SetOffset(checkpointTopic, 0, sarama.OffsetOldest, 0).
			SetOffset(checkpointTopic, 0, 0, records[0].Offset), // the first record since time 0
	})
	return broker.Addr()
}

// deadLetterTopic is a deadletter.Cluster with one partition.
type deadLetterTopic []storedtest.Record

func (d deadLetterTopic) Extents(context.Context, []string, time.Time) ([]kafkaconn.Extent, []string, error) {
	var end int64
	if len(d) > 0 {
		end = d[len(d)-1].Offset + 1
	}
	return []kafkaconn.Extent{{Stable: end, End: end}}, nil, nil
}

func (d deadLetterTopic) ReadRetained(_ context.Context, extents []kafkaconn.Extent, visit func(*kafkaconn.Record) error, _ func(kafkaconn.Extent)) error {
	from, to := extents[0].Wanted()
	for _, stored := range d {
		if stored.Offset < from || stored.Offset >= to {
			continue
		}
		r := kafkaconn.Record{Offset: stored.Offset}
		r.Key, r.Value = stored.Bytes()
		for _, h := range stored.Headers {
			r.Headers = append(r.Headers, kafkaconn.Header{Name: h[0], Value: []byte(h[1])})
		}
		if err := visit(&r); err != nil {
			return err
		}
	}
	return nil
}

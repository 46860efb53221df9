package kafkaconn

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/IBM/sarama"
)

// An answer without records may have held a batch that compaction emptied: what is behind it comes next. Where it held
// nothing at all, as while the broker gets an old segment from its remote storage, the same offset is asked for again.
func TestReadThroughEmptyAnswers(t *testing.T) {
	t.Parallel()
	const topic, end = "orders", 10
	answer := func(offset int64, delta int32, records ...*sarama.Record) *sarama.FetchResponse {
		batch := &sarama.RecordBatch{
			Version: 2, FirstOffset: offset, LastOffsetDelta: delta, Records: records,
			FirstTimestamp: time.Unix(1, 0), MaxTimestamp: time.Unix(1, 0),
		}
		block := &sarama.FetchResponseBlock{HighWaterMarkOffset: end, RecordsSet: []*sarama.Records{{RecordBatch: batch}}}
		return &sarama.FetchResponse{Version: 11, Blocks: map[string]map[int32]*sarama.FetchResponseBlock{topic: {0: block}}}
	}
	nothing := answer(0, 0)
	nothing.Blocks[topic][0].RecordsSet = nil
	broker := sarama.NewMockBroker(t, 1)
	defer broker.Close()
	broker.SetHandlerByMap(map[string]sarama.MockResponse{
		"ApiVersionsRequest": sarama.NewMockApiVersionsResponse(t).SetApiKeys([]sarama.ApiVersionsResponseKey{{ApiKey: 1, MaxVersion: 11}, {ApiKey: 3, MaxVersion: 7}}),
		"MetadataRequest":    sarama.NewMockMetadataResponse(t).SetBroker(broker.Addr(), 1).SetLeader(topic, 0, 1),
		"FetchRequest": sarama.NewMockSequence(
			nothing, nothing, answer(0, 0, &sarama.Record{}), answer(1, 7), nothing, answer(9, 0, &sarama.Record{})),
	})
	var offsets []int64
	err := Config{Brokers: []string{broker.Addr()}}.Read(t.Context(), []Extent{{Topic: topic, Stable: end}}, func(r *Record) error {
		offsets = append(offsets, r.Offset)
		return nil
	})
	if want := []int64{0, 9}; err != nil || !slices.Equal(offsets, want) {
		t.Errorf("offsets %v, %v; want %v", offsets, err, want)
	}
}

// A broker that gives nothing for good ends the read: what it did not give must not pass for what is not there.
func TestReadOfNothingFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := partitionReader{extent: Extent{Stable: 5}, fetch: func(int64, int32) (*sarama.FetchResponseBlock, error) {
			return &sarama.FetchResponseBlock{}, nil
		}}
		if err := r.run(t.Context()); err == nil || !strings.Contains(err.Error(), "offset 0") {
			t.Errorf("got %v", err)
		}
	})
}

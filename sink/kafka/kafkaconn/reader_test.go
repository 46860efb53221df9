package kafkaconn

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/IBM/sarama"
)

// Read moves past a batch that compaction emptied. After a response with no batch at all, as while the
// broker reads from remote storage, it requests the same offset again.
func TestReadContinuesAfterEmptyResponses(t *testing.T) {
	t.Parallel()
	const topic, end = "orders", 10
	response := func(offset int64, delta int32, records ...*sarama.Record) *sarama.FetchResponse {
		batch := &sarama.RecordBatch{
			Version: 2, FirstOffset: offset, LastOffsetDelta: delta, Records: records,
			FirstTimestamp: time.Unix(1, 0), MaxTimestamp: time.Unix(1, 0),
		}
		block := &sarama.FetchResponseBlock{HighWaterMarkOffset: end, RecordsSet: []*sarama.Records{{RecordBatch: batch}}}
		return &sarama.FetchResponse{Version: 11, Blocks: map[string]map[int32]*sarama.FetchResponseBlock{topic: {0: block}}}
	}
	noBatch := response(0, 0)
	noBatch.Blocks[topic][0].RecordsSet = nil
	broker := sarama.NewMockBroker(t, 1)
	defer broker.Close()
	broker.SetHandlerByMap(map[string]sarama.MockResponse{
		"ApiVersionsRequest": sarama.NewMockApiVersionsResponse(t).SetApiKeys([]sarama.ApiVersionsResponseKey{{ApiKey: 1, MaxVersion: 11}, {ApiKey: 3, MaxVersion: 7}}),
		"MetadataRequest":    sarama.NewMockMetadataResponse(t).SetBroker(broker.Addr(), 1).SetLeader(topic, 0, 1),
		"FetchRequest": sarama.NewMockSequence(
			noBatch, noBatch, response(0, 0, &sarama.Record{}), response(1, 7), noBatch, response(9, 0, &sarama.Record{})),
	})
	var offsets []int64
	err := Cluster{Brokers: []string{broker.Addr()}}.Read(t.Context(), []Extent{{Topic: topic, Stable: end}}, func(r *Record) error {
		offsets = append(offsets, r.Offset)
		return nil
	})
	if want := []int64{0, 9}; err != nil || !slices.Equal(offsets, want) {
		t.Errorf("offsets %v, %v; want %v", offsets, err, want)
	}
}

// Records that the broker never returns must not be mistaken for records that do not exist.
func TestReadFailsWhenResponsesStayEmpty(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := partitionReader{extent: Extent{Stable: 5}, fetch: func(FetchRequest) (FetchResult, error) {
			return FetchResult{}, nil
		}}
		if err := r.run(t.Context()); err == nil || !strings.Contains(err.Error(), "offset 0") {
			t.Errorf("got %v", err)
		}
	})
}

// The partition has the offsets 0 to 9. The broker refuses the second fetch as out of range.
func TestReadSkipsOnlyRecordsThatHaveExpired(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		now      Extent
		tolerant bool
		want     []int64 // nil: an error
	}{
		"retention":              {Extent{Start: 8, End: 10}, true, []int64{0, 8, 9}},
		"retention past the end": {Extent{Start: 12, End: 15}, true, []int64{0}},
		"truncation":             {Extent{}, true, nil},
		"every record is needed": {Extent{Start: 8, End: 10}, false, nil},
	} {
		var visited []int64
		var rest Extent
		r := partitionReader{
			extent: Extent{Stable: 10, End: 10},
			list:   func() (Extent, error) { return c.now, nil },
			fetch: func(request FetchRequest) (FetchResult, error) {
				if request.Offset == 1 {
					return FetchResult{}, sarama.ErrOffsetOutOfRange
				}
				batch := &sarama.RecordBatch{FirstOffset: request.Offset, Records: []*sarama.Record{{}}}
				return FetchResult{Batches: []*sarama.RecordBatch{batch}, Next: request.Offset + 1}, nil
			},
			visit: func(record *Record) error {
				visited = append(visited, record.Offset)
				return nil
			},
		}
		if c.tolerant {
			r.expired = func(e Extent) { rest = e }
		}
		err := r.run(t.Context())
		if c.want == nil {
			if !errors.Is(err, sarama.ErrOffsetOutOfRange) {
				t.Errorf("%s: got %v, want the broker's error", name, err)
			}
			continue
		}
		if err != nil || !slices.Equal(visited, c.want) {
			t.Errorf("%s: visited %v, %v; want %v", name, visited, err, c.want)
		}
		if rest.Start != c.now.Start {
			t.Errorf("%s: the reported start is %d, want %d", name, rest.Start, c.now.Start)
		}
	}
}

// The partition has 10,000 records of 1,000 bytes, each in a batch of its own.
func TestFetchesAreSizedForTheWantedOffsets(t *testing.T) {
	t.Parallel()
	const recordBytes = 1000
	for wanted, mostFetches := range map[int64]int{1: 1, 10: 2, 5000: 8} {
		var fetches, bytes int
		var next int64 = 100
		r := partitionReader{
			extent: Extent{Stable: 10_000}.From(100).Until(100 + wanted),
			fetch: func(request FetchRequest) (FetchResult, error) {
				result := FetchResult{Next: request.Offset, Bytes: max(recordBytes, int(request.MaxBytes))}
				for range result.Bytes / recordBytes {
					result.Batches = append(result.Batches, &sarama.RecordBatch{FirstOffset: result.Next, Records: []*sarama.Record{{}}})
					result.Next++
				}
				fetches++
				bytes += result.Bytes
				return result, nil
			},
			visit: func(record *Record) error {
				if record.Offset == next {
					next++
				}
				return nil
			},
		}
		if err := r.run(t.Context()); err != nil || next < 100+wanted {
			t.Errorf("%d offsets: read up to %d, %v", wanted, next, err)
		}
		if most := int(wanted) * recordBytes * 11 / 10; bytes > most || fetches > mostFetches {
			t.Errorf("%d offsets: %d bytes in %d fetches, want at most %d in %d", wanted, bytes, fetches, most, mostFetches)
		}
	}
}

// Records that compress well must not make memory grow with the topic.
func TestFetchSizeFollowsDecodedSize(t *testing.T) {
	t.Parallel()
	for ratio, want := range map[int]int32{1: maxFetchBytes, 32: decodedBytes / 32, 1000: minFetchBytes} {
		size := int32(firstFetchBytes)
		for range 6 {
			batch := &sarama.RecordBatch{Records: []*sarama.Record{{Value: make([]byte, min(int(size)*ratio, 64<<20))}}}
			size = nextFetchBytes(size, FetchResult{Batches: []*sarama.RecordBatch{batch}})
		}
		if size > want || size < want-want/100 {
			t.Errorf("with compression ratio %d, the fetch size settles at %d, want %d", ratio, size, want)
		}
	}
}

// A broker is announced as the leader of a new partition shortly before it serves it.
func TestExtentWaitsForTheLeader(t *testing.T) {
	t.Parallel()
	for refusal, temporary := range map[sarama.KError]bool{
		sarama.ErrNotLeaderForPartition:    true,
		sarama.ErrUnknownTopicOrPartition:  true,
		sarama.ErrOffsetNotAvailable:       true,
		sarama.ErrTopicAuthorizationFailed: false,
	} {
		t.Run(refusal.Error(), func(t *testing.T) {
			t.Parallel()
			server := sarama.NewMockBroker(t, 1)
			defer server.Close()
			offsets := func(code sarama.KError) *sarama.OffsetResponse {
				return &sarama.OffsetResponse{
					Version: sarama.NewOffsetRequest(sarama.MaxVersion).Version,
					Blocks:  map[string]map[int32]*sarama.OffsetResponseBlock{"events": {0: {Err: code, Offset: 7}}},
				}
			}
			server.SetHandlerByMap(map[string]sarama.MockResponse{
				"MetadataRequest": sarama.NewMockMetadataResponse(t).SetBroker(server.Addr(), 1).SetLeader("events", 0, 1),
				"OffsetRequest":   sarama.NewMockSequence(offsets(refusal), offsets(sarama.ErrNoError)),
			})
			conf := sarama.NewConfig()
			conf.Version, conf.ApiVersionsRequest = sarama.MaxVersion, false
			client, err := sarama.NewClient([]string{server.Addr()}, conf)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = client.Close() }()

			extent, err := listExtent(t.Context(), client, "events", 0, time.Time{})
			if listed := err == nil && extent.End == 7; listed != temporary {
				t.Errorf("listExtent = %+v, %v; want a second attempt: %t", extent, err, temporary)
			}
		})
	}
}

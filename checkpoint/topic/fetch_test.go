package topic

import (
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// sessionReturning returns a session whose broker responds to every fetch with block.
func sessionReturning(t *testing.T, block *sarama.FetchResponseBlock) *session {
	t.Helper()
	broker := sarama.NewMockBroker(t, 1)
	t.Cleanup(broker.Close)
	response := &sarama.FetchResponse{Version: 11, Blocks: map[string]map[int32]*sarama.FetchResponseBlock{}}
	if block != nil {
		response.Blocks["checkpoints"] = map[int32]*sarama.FetchResponseBlock{0: block}
	}
	broker.SetHandlerByMap(map[string]sarama.MockResponse{
		"ApiVersionsRequest": sarama.NewMockApiVersionsResponse(t),
		"FetchRequest":       sarama.NewMockWrapper(response),
	})
	s := newSession(Config{Conn: kafkaconn.Cluster{Brokers: []string{broker.Addr()}}, Topic: "checkpoints"})
	var err error
	if s.leader, err = kafkaconn.NewFetcher(s.conf, broker.Addr()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.close)
	return s
}

func stored(offset int64, delta int32, records ...*sarama.Record) *sarama.Records {
	b := &sarama.RecordBatch{
		Version: 2, FirstOffset: offset, LastOffsetDelta: delta, Records: records,
		FirstTimestamp: time.Unix(1, 0), MaxTimestamp: time.Unix(1, 0),
	}
	return &sarama.Records{RecordBatch: b}
}

func TestFetchSkipsEmptyBatches(t *testing.T) {
	t.Parallel()
	const end = 1000
	block := func(all ...*sarama.Records) *sarama.FetchResponseBlock {
		return &sarama.FetchResponseBlock{HighWaterMarkOffset: end, RecordsSet: all}
	}
	for _, tc := range []struct {
		name    string
		block   *sarama.FetchResponseBlock
		batches int
		next    int64
		blank   bool
	}{
		{"records", block(stored(10, 0, rec("k", "v")), stored(20, 1, rec("k", "v"))), 2, 22, false},
		{"records, then none", block(stored(10, 4, rec("k", "v")), stored(20, 5)), 1, 15, false},
		{"none, then records", block(stored(20, 5), stored(40, 4, rec("k", "v"))), 1, 45, false},
		{"batches without records", block(stored(20, 5), stored(40, 4)), 0, 45, false},
		{"no batch", block(), 0, end, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			p, err := sessionReturning(t, tc.block).fetcher(end)(0, 1)
			if err != nil || len(p.batches) != tc.batches || p.next != tc.next || p.emptyToEnd != tc.blank {
				t.Fatalf("%d batches, next %d, blank %t, %v", len(p.batches), p.next, p.emptyToEnd, err)
			}
		})
	}
}

// An invalid response must never be mistaken for an empty log.
func TestFetchFailsOnInvalidResponse(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		block   *sarama.FetchResponseBlock
		wantErr string
	}{
		{"partition missing", nil, "response"},
		{"not the leader", &sarama.FetchResponseBlock{Err: sarama.ErrNotLeaderForPartition}, "not the leader"},
		{"a shorter log", &sarama.FetchResponseBlock{HighWaterMarkOffset: 5}, "ends at offset 5"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p, err := sessionReturning(t, c.block).fetcher(1000)(0, 1)
			if err == nil || !strings.Contains(err.Error(), c.wantErr) {
				t.Fatalf("%+v, %v", p, err)
			}
		})
	}
}

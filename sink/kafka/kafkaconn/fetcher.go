package kafkaconn

import (
	"errors"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/retry"
)

// ErrThrottled is returned when a quota made the broker respond without records.
// The fetch can be repeated immediately: sarama delays it for as long as the broker requested.
var ErrThrottled = errors.New("throttled by the client's quota (consumer_byte_rate or request_percentage)")

// Fetcher is a connection to one broker for reading records. The embedded Broker can send other requests, but only one
// request may be in flight at a time.
type Fetcher struct {
	*sarama.Broker
	recorder *responseRecorder
	conf     *sarama.Config

	throttledDelay time.Duration // how long to wait after the next throttled fetch; see throttled
}

// NewFetcher connects to the broker at address, with a configuration from SaramaConfig.
func NewFetcher(conf *sarama.Config, address string) (*Fetcher, error) {
	recorder := &responseRecorder{dialer: toLeader(conf)}
	recording := *conf
	recording.Net.Proxy.Dialer = recorder
	b, err := Connect(&recording, address)
	if err != nil {
		return nil, err
	}
	return &Fetcher{Broker: b, recorder: recorder, conf: conf}, nil
}

// Produce sends a small request, such as a checkpoint, and may replace f's connection.
//
// The request shares a quota with the events. If the events have used it up, the broker responds with a long pause, and
// ignores this connection until the pause is over. The next request must not wait for that, so it gets a new
// connection. The quota is still respected, because the events' producer pauses.
func (f *Fetcher) Produce(request *sarama.ProduceRequest) (*sarama.ProduceResponse, error) {
	response, err := f.Broker.Produce(request)
	if err != nil {
		return response, err
	}
	if response != nil && response.ThrottleTime > ShortPause {
		muted := f.Broker
		if fresh, err := NewFetcher(f.conf, f.Addr()); err == nil { // otherwise the next request waits
			*f = *fresh
			_ = muted.Close()
		}
	}
	return response, nil
}

// FetchRequest selects records of one partition.
type FetchRequest struct {
	Topic       string
	Partition   int32
	LeaderEpoch int32
	Offset      int64
	MaxBytes    int32         // brokers exceed it to return the first batch
	Limit       int           // if not 0, more bytes of decompressed records are an error that breaks the connection
	MaxWait     time.Duration // how long the broker may wait for records; 0: not at all
	Isolation   sarama.IsolationLevel
}

// FetchResult is the response to a FetchRequest.
type FetchResult struct {
	// Batches are the complete batches that contain records, including control batches.
	Batches []*sarama.RecordBatch
	// Next is the offset to fetch next. It is past any batches that compaction has emptied, and equals the requested
	// offset if the response allows no progress.
	Next int64
	// Truncated reports that the response ends with an incomplete batch.
	Truncated     bool
	Bytes         int // the size of the response
	HighWatermark int64
	Aborted       []*sarama.AbortedTransaction
}

// Fetch sends one Fetch request, outside a fetch session.
func (f *Fetcher) Fetch(r FetchRequest) (FetchResult, error) {
	request := &sarama.FetchRequest{Version: 11, MaxBytes: r.MaxBytes, SessionEpoch: -1, Isolation: r.Isolation}
	if r.MaxWait > 0 {
		request.MinBytes = 1
		request.MaxWaitTime = int32(r.MaxWait.Milliseconds())
	}
	request.AddBlock(r.Topic, r.Partition, r.Offset, r.MaxBytes, r.LeaderEpoch)
	if r.Limit > 0 {
		// request.Version is read when the response arrives, by which time sarama has set it to the negotiated one.
		f.recorder.screen = func(response []byte) error { return checkFetchSize(response, request.Version, r.Limit) }
		defer func() { f.recorder.screen = nil }()
	}
	response, err := f.Broker.Fetch(request)
	if err != nil {
		return FetchResult{}, err
	}
	if response.ThrottleTime > 0 { // the broker ignores the connection for that long, which its next user would not know
		preventReuse(f.recorder.Conn)
	}

	block := response.GetBlock(r.Topic, r.Partition)
	switch {
	case response.ErrorCode != 0:
		return FetchResult{}, sarama.KError(response.ErrorCode)
	case block == nil && response.ThrottleTime > 0:
		f.throttled(response.ThrottleTime)
		return FetchResult{}, ErrThrottled
	case block == nil:
		return FetchResult{}, sarama.ErrIncompleteResponse
	case block.Err != sarama.ErrNoError:
		return FetchResult{}, block.Err
	}
	f.throttledDelay = 0

	result := FetchResult{
		Next:          r.Offset,
		Truncated:     block.Partial,
		Bytes:         len(f.recorder.response),
		HighWatermark: block.HighWaterMarkOffset,
		Aborted:       block.AbortedTransactions,
	}
	for _, set := range block.RecordsSet {
		b := set.RecordBatch
		switch {
		case b == nil:
			return FetchResult{}, errors.New("the partition contains records in the format used before Kafka 0.11")
		case b.PartialTrailingRecord:
			// sarama returns an incomplete batch only if all earlier ones were empty, so Next can move up to it.
			result.Next = max(result.Next, b.FirstOffset)
			result.Truncated = true
		default:
			result.Batches = append(result.Batches, b)
			result.Next = max(result.Next, b.LastOffset()+1)
		}
	}
	if len(block.RecordsSet) == 0 {
		result.Next, err = skipEmptyBatches(f.recorder.response, response.Version, r.Offset)
	}
	return result, err
}

// QuotaWindow is the time over which brokers measure a client's usage by default.
const QuotaWindow = 11 * time.Second

// minThrottledDelay is the first delay that a Fetcher adds to a broker's pause.
const minThrottledDelay = 250 * time.Millisecond

// FetchThrottle is a fetch that a broker answered with a pause instead of records.
type FetchThrottle struct {
	Address string
	Pause   time.Duration

	ends time.Time // when it is no longer reported: a little after the next fetch is due
}

// throttled handles a fetch that was answered with a pause instead of records. It stores it for Monitor.FetchThrottle,
// and then sleeps if the previous fetch was throttled too.
//
// A broker's pause for the request_percentage quota is at most a second, so retries at that pace could keep the client
// above its quota forever. The sleep therefore doubles each time (250 ms, 500 ms, …), until it exceeds QuotaWindow.
func (f *Fetcher) throttled(pause time.Duration) {
	d := dialerOf(f.conf)
	delay := f.throttledDelay
	f.throttledDelay = min(max(minThrottledDelay, 2*delay), QuotaWindow+ShortPause)
	ends := time.Now().Add(max(pause, delay) + ShortPause)
	d.Shared.throttle.Store(&FetchThrottle{Address: f.Addr(), Pause: pause, ends: ends})
	_ = retry.Sleep(d.lifetime, delay) // the next request reports that the connection is closed
}

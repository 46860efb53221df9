package kafkaconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
)

const (
	readTimeout     = 30 * time.Second
	fetchAttempts   = 5
	emptyFetchDelay = 100 * time.Millisecond
	leaderAttempts  = 40
	leaderDelay     = 250 * time.Millisecond

	// A fetch is decompressed as a whole, so its size is adapted to yield about decodedBytes.
	decodedBytes    = 8 << 20
	minFetchBytes   = 32 << 10
	firstFetchBytes = 256 << 10
	maxFetchBytes   = 4 << 20
	// smallRecordBytes sizes the first fetch for some offsets. The broker sends at least one batch, which shows more.
	smallRecordBytes = 32

	throttledBytes  = 1 << 20         // most bytes to request after a throttled fetch
	throttleTimeout = 5 * time.Minute // a batch larger than the quota's whole window is never served
)

// Record is a committed record.
type Record struct {
	Topic     string
	Partition int32
	Offset    int64
	Timestamp time.Time
	Key       []byte // nil: a null key
	Value     []byte // nil: a tombstone
	Headers   []Header
	Producer  partitioner.Producer
}

func producerOf(b *sarama.RecordBatch) partitioner.Producer {
	return partitioner.Producer{ID: b.ProducerID, Epoch: b.ProducerEpoch}
}

// Header is a record header. A nil Value is a null header.
type Header = sink.Header

// Header returns the value of the last header with the given name.
func (r *Record) Header(name string) (value []byte, found bool) {
	for _, h := range slices.Backward(r.Headers) {
		if h.Name == name {
			return h.Value, true
		}
	}
	return nil, false
}

// Extent is the offset range of a partition, and the part of it that Read reads.
type Extent struct {
	Topic     string
	Partition int32
	Start     int64 // log start offset; above 0, records have been deleted
	Stable    int64 // last stable offset, where Read stops
	End       int64 // high watermark; above Stable, a transaction is open
	from      int64 // where Read starts
	until     int64 // unless 0, Read fetches nothing for the offsets from here on
}

// A PartitionID identifies a partition.
type PartitionID struct {
	Topic  string
	Number int32
}

// PartitionID returns the record's partition.
func (r *Record) PartitionID() PartitionID { return PartitionID{r.Topic, r.Partition} }

// PartitionID returns the extent's partition.
func (e Extent) PartitionID() PartitionID { return PartitionID{e.Topic, e.Partition} }

// From returns the extent with reading starting no earlier than offset.
func (e Extent) From(offset int64) Extent {
	e.from = max(e.from, offset)
	return e
}

// Until returns the extent with fetches that are sized for the offsets before this one. Read also visits the later
// records that arrive with those, as the rest of a batch does.
func (e Extent) Until(offset int64) Extent {
	e.until = offset
	return e
}

// Wanted returns the offsets that Read must fetch, from the first to the one after the last.
func (e Extent) Wanted() (from, to int64) { return e.from, min(cmp.Or(e.until, e.Stable), e.Stable) }

// SkipsOlder reports whether the partition has records before the part to be read.
func (e Extent) SkipsOlder() bool { return e.from > e.Start }

// Records returns the number of offsets to be read.
func (e Extent) Records() int64 { return max(0, e.Stable-e.from) }

// Extents returns the partitions of the topics, and the topics that do not exist. Reading starts at since, or at the
// beginning if since is zero. It requires only the Read or Describe ACL on the topics. Here and in Read, a missing ACL
// is a *fault.Error.
func (c Cluster) Extents(ctx context.Context, topics []string, since time.Time) (extents []Extent, missing []string, err error) {
	err = c.withClient(ctx, func(client sarama.Client) error {
		if err := lookUpTogether(client, topics); err != nil {
			return err
		}
		for _, topic := range topics {
			partitions, err := client.Partitions(topic)
			if errors.Is(err, sarama.ErrUnknownTopicOrPartition) {
				missing = append(missing, topic)
				continue
			}
			if Denied(err) {
				return c.readFault(topic, err)
			}
			if err != nil {
				return fmt.Errorf("look up topic %q: %w", topic, err)
			}
			for _, p := range partitions {
				extents = append(extents, Extent{Topic: topic, Partition: p})
			}
		}

		for i, err := range listExtents(client, extents, since) {
			e := &extents[i]
			if leaderNotReady(err) {
				*e, err = listExtent(ctx, client, e.Topic, e.Partition, since)
			}
			if Denied(err) {
				return c.readFault(e.Topic, err)
			}
			if err != nil {
				return fmt.Errorf("list the offsets of topic %q, partition %d: %w", e.Topic, e.Partition, err)
			}
		}
		return nil
	})
	if err != nil {
		return nil, missing, err
	}
	return extents, missing, nil
}

// lookUpTogether loads the metadata of several topics with one request. It fails only if no broker responds. An error
// about one topic recurs when the client is asked about that topic.
func lookUpTogether(client sarama.Client, topics []string) error {
	if len(topics) < 2 {
		return nil
	}
	if err := client.RefreshMetadata(topics...); Unreachable(err) {
		return fmt.Errorf("look up topic %q: %w", topics[0], err)
	}
	return nil
}

// Read calls visit for each committed record of the extents, one partition after another, in offset order. The record
// is valid only until visit returns. It fails if records are deleted before it reaches them.
func (c Cluster) Read(ctx context.Context, extents []Extent, visit func(*Record) error) error {
	return c.ReadRetained(ctx, extents, visit, nil)
}

// ReadRetained is like Read, but continues at a partition's new start if retention overtakes it. It then first calls
// expired with the extent as it now is. Records before that start may have been visited already. If expired is nil,
// it fails as Read does.
func (c Cluster) ReadRetained(ctx context.Context, extents []Extent, visit func(*Record) error, expired func(Extent)) error {
	return c.withClient(ctx, func(client sarama.Client) error {
		leaders := leaderPool{client: client, fetchers: map[string]*Fetcher{}}
		defer leaders.close()
		var topics []string
		for _, e := range extents {
			if e.Records() > 0 {
				topics = append(topics, e.Topic)
			}
		}
		if err := lookUpTogether(client, slices.Compact(topics)); err != nil {
			return err
		}

		for _, e := range extents {
			r := partitionReader{
				fetch:   leaders.fetch,
				list:    func() (Extent, error) { return listExtent(ctx, client, e.Topic, e.Partition, time.Time{}) },
				extent:  e,
				aborted: map[int64]bool{},
				visit:   visit,
				expired: expired,
			}
			err := r.run(ctx)
			if Denied(err) {
				return c.readFault(e.Topic, err)
			}
			if err != nil {
				return fmt.Errorf("read topic %q, partition %d: %w", e.Topic, e.Partition, err)
			}
		}
		return nil
	})
}

// listExtent queries a partition's offsets. It retries while the partition is new or its leader is being elected.
func listExtent(ctx context.Context, client sarama.Client, topic string, partition int32, since time.Time) (Extent, error) {
	refresh := func() error { return client.RefreshMetadata(topic) }
	policy := retry.Policy{Temporary: leaderNotReady, Attempts: leaderAttempts, Delay: leaderDelay, Prepare: refresh}
	return retry.Do(ctx, policy, func() (Extent, error) {
		one := []Extent{{Topic: topic, Partition: partition}}
		err := listExtents(client, one, since)[0]
		return one[0], err
	})
}

var leaderNotReady = retry.Is(sarama.ErrNotLeaderForPartition, sarama.ErrUnknownTopicOrPartition, sarama.ErrOffsetNotAvailable)

// partitionReader reads the committed records of one Extent.
type partitionReader struct {
	fetch   func(FetchRequest) (FetchResult, error)
	list    func() (Extent, error) // returns the partition's current offsets
	extent  Extent
	aborted map[int64]bool // IDs of the producers whose current transaction was aborted
	visit   func(*Record) error
	expired func(Extent) // nil if deleted records are an error
}

func (r *partitionReader) run(ctx context.Context) error {
	request := FetchRequest{
		Topic:     r.extent.Topic,
		Partition: r.extent.Partition,
		Offset:    r.extent.from,
		MaxBytes:  firstFetchBytes,
		MaxWait:   500 * time.Millisecond,
		Isolation: sarama.ReadCommitted,
	}
	_, end := r.extent.Wanted()
	// fit cuts the fetch to the wanted offsets. At the end of the partition, the broker does that.
	fit := func(bytesPerOffset int64) {
		if end < r.extent.Stable {
			remaining := min(max(1, end-request.Offset), maxFetchBytes)
			request.MaxBytes = int32(min(int64(request.MaxBytes), remaining*bytesPerOffset))
		}
	}
	fit(smallRecordBytes)
	var emptySince time.Time // zero after a response with data
	lastServed := time.Now() // of the last response that was not ErrThrottled
	for request.Offset < end {
		if err := ctx.Err(); err != nil {
			return err
		}
		result, err := r.fetch(request)
		if errors.Is(err, ErrThrottled) && time.Since(lastServed) < throttleTimeout {
			request.MaxBytes = min(request.MaxBytes, throttledBytes)
			continue
		}
		if errors.Is(err, sarama.ErrOffsetOutOfRange) && r.expired != nil {
			if err := r.skipExpired(request.Offset); err != nil {
				return err
			}
			request.Offset = r.extent.from
			continue
		}
		if err != nil {
			return err
		}
		if err := r.visitCommitted(result, request.Offset); err != nil {
			return err
		}
		lastServed = time.Now()

		switch {
		case result.Next > request.Offset:
			offsets := result.Next - request.Offset
			if len(result.Batches) > 0 { // the first may begin earlier
				offsets = max(offsets, result.Next-result.Batches[0].FirstOffset)
			}
			request.Offset = result.Next
			request.MaxBytes = nextFetchBytes(request.MaxBytes, result)
			fit(max(smallRecordBytes, int64(result.Bytes)/offsets))
			emptySince = time.Time{}
		case result.Truncated: // the next batch is larger than the fetch
			if request.MaxBytes >= 1<<30 {
				return fmt.Errorf("the batch at offset %d is larger than 1 GiB", request.Offset)
			}
			request.MaxBytes *= 2
		case emptySince.IsZero(): // responses are empty while the broker reads from remote storage (KIP-1018)
			emptySince = time.Now()
		case time.Since(emptySince) > readTimeout:
			return fmt.Errorf("the broker returned no records at offset %d for %v, although the partition ends at %d; check its log and its remote storage",
				request.Offset, readTimeout, r.extent.Stable)
		default:
			if err := retry.Sleep(ctx, emptyFetchDelay); err != nil {
				return err
			}
		}
	}
	return nil
}

// skipExpired moves the extent to the partition's new start, after the broker has refused an offset as out of range.
func (r *partitionReader) skipExpired(offset int64) error {
	current, err := r.list()
	if err != nil {
		return err
	}
	if current.Start <= offset { // so the offset is past the end, which retention does not explain
		return fmt.Errorf("the partition ended at offset %d, but now ends at %d; Kafka has lost records, or the topic was recreated: %w",
			r.extent.End, current.End, sarama.ErrOffsetOutOfRange)
	}
	r.extent.Start = current.Start
	r.extent.from = current.Start
	clear(r.aborted) // their markers may be gone; the broker lists those that continue past the new start again
	r.expired(r.extent)
	return nil
}

// nextFetchBytes returns the size of the next fetch, given the size and result of the last. The next one should take
// about decodedBytes of memory once it is decompressed, if its records compress as well. The size at most doubles.
func nextFetchBytes(requested int32, result FetchResult) int32 {
	const recordOverhead = 300 // sarama's structures for a record with a few headers
	decoded := int64(1)        // not 0, because it is a divisor
	for _, b := range result.Batches {
		for _, r := range b.Records {
			decoded += int64(recordOverhead + len(r.Key) + len(r.Value))
		}
	}
	fitting := int64(requested) * decodedBytes / decoded
	return int32(max(minFetchBytes, min(fitting, 2*int64(requested), maxFetchBytes)))
}

// visitCommitted visits the records from an offset on, skipping control batches and aborted transactions.
//
// The broker returns aborted records too, and lists where each aborted transaction begins. Suppose that it lists
// producer 7 at offset 10. From there on the transactional batches of producer 7 are skipped, until its next control
// batch ends the transaction. Those of other producers in between are visited.
func (r *partitionReader) visitCommitted(result FetchResult, from int64) error {
	aborts := slices.SortedFunc(slices.Values(result.Aborted), func(a, b *sarama.AbortedTransaction) int {
		return cmp.Compare(a.FirstOffset, b.FirstOffset)
	})
	for _, b := range result.Batches {
		for len(aborts) > 0 && aborts[0].FirstOffset <= b.LastOffset() {
			r.aborted[aborts[0].ProducerID] = true
			aborts = aborts[1:]
		}
		switch {
		case b.Control:
			delete(r.aborted, b.ProducerID)
		case !b.IsTransactional || !r.aborted[b.ProducerID]:
			if err := r.visitBatch(b, from); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *partitionReader) visitBatch(b *sarama.RecordBatch, from int64) error {
	out := Record{Topic: r.extent.Topic, Partition: r.extent.Partition, Producer: producerOf(b)}
	for _, record := range b.Records {
		out.Offset = b.FirstOffset + record.OffsetDelta
		if out.Offset < from || out.Offset >= r.extent.Stable {
			continue
		}
		out.Timestamp = b.FirstTimestamp.Add(record.TimestampDelta)
		if b.LogAppendTime {
			out.Timestamp = b.MaxTimestamp
		}
		out.Key = record.Key
		out.Value = record.Value
		out.Headers = slices.Grow(out.Headers[:0], len(record.Headers))[:len(record.Headers)]
		for i, h := range record.Headers {
			if out.Headers[i].Name != string(h.Key) { // the last record's name saves an allocation
				out.Headers[i].Name = string(h.Key)
			}
			out.Headers[i].Value = h.Value
		}
		if err := r.visit(&out); err != nil {
			return err
		}
	}
	return nil
}

// leaderPool sends each fetch to the partition's current leader, with one connection per broker.
type leaderPool struct {
	client   sarama.Client
	fetchers map[string]*Fetcher // by address
}

// fetch retries a failed fetch with new connections and fresh metadata, unless those cannot help.
func (p leaderPool) fetch(request FetchRequest) (FetchResult, error) {
	final := retry.Is(ErrThrottled, sarama.ErrOffsetOutOfRange, sarama.ErrTopicAuthorizationFailed)
	// No delay is needed, and so no context: RefreshMetadata backs off between its own retries.
	policy := retry.Policy{Temporary: func(err error) bool { return !final(err) }, Attempts: fetchAttempts}
	policy.Prepare = func() error {
		p.close()
		return p.client.RefreshMetadata(request.Topic)
	}
	return retry.Do(context.Background(), policy, func() (FetchResult, error) { return p.fetchOnce(request) })
}

func (p leaderPool) fetchOnce(request FetchRequest) (FetchResult, error) {
	leader, epoch, err := p.client.LeaderAndEpoch(request.Topic, request.Partition)
	if err != nil {
		return FetchResult{}, err
	}
	f := p.fetchers[leader.Addr()]
	if f == nil {
		f, err = NewFetcher(p.client.Config(), leader.Addr())
		if err != nil {
			return FetchResult{}, err
		}
		p.fetchers[leader.Addr()] = f
	}
	request.LeaderEpoch = epoch
	return f.Fetch(request)
}

// close closes the connections. The next fetch reconnects.
func (p leaderPool) close() {
	for _, f := range p.fetchers {
		_ = f.Close()
	}
	clear(p.fetchers)
}

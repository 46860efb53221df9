package kafkaconn

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/retry"
)

// This file reads the committed records of topics without a consumer group: Extents finds the offsets, and Read fetches
// the records. The fetch limits below are used in partition_reader.go and leader_pool.go.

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
}

// Header is a record header. A nil Value is a null header.
type Header struct {
	Name  string
	Value []byte
}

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
}

// From returns the extent with reading starting no earlier than offset.
func (e Extent) From(offset int64) Extent {
	e.from = max(e.from, offset)
	return e
}

// SkipsOlder reports whether the partition has records before the part to be read.
func (e Extent) SkipsOlder() bool { return e.from > e.Start }

// Records returns the number of offsets to be read.
func (e Extent) Records() int64 { return max(0, e.Stable-e.from) }

// Extents returns the partitions of the topics, and the topics that do not exist. Reading starts at
// since, or at the beginning if since is zero. It requires only the Read or Describe ACL on the topics.
// Here and in Read, a missing ACL is a *fault.Error.
func (c Cluster) Extents(
	ctx context.Context,
	topics []string,
	since time.Time,
) (extents []Extent, missing []string, err error) {
	err = c.withClient(ctx, func(client sarama.Client) error {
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
				e, err := listExtent(ctx, client, topic, p, since)
				if Denied(err) {
					return c.readFault(topic, err)
				}
				if err != nil {
					return fmt.Errorf("list the offsets of topic %q, partition %d: %w", topic, p, err)
				}
				extents = append(extents, e)
			}
		}
		return nil
	})
	return extents, missing, err
}

// Topics lists the topics that the principal may describe.
func (c Cluster) Topics(ctx context.Context) (topics []string, err error) {
	err = c.withClient(ctx, func(client sarama.Client) error {
		if err := client.RefreshMetadata(); err != nil {
			return fmt.Errorf("list the topics: %w", err)
		}
		topics, err = client.Topics()
		return err
	})
	return topics, err
}

// Read calls visit for each committed record of the extents, one partition after another, in offset
// order. The record is valid only until visit returns. It fails if records are deleted before it reaches them.
func (c Cluster) Read(ctx context.Context, extents []Extent, visit func(*Record) error) error {
	return c.ReadRetained(ctx, extents, visit, nil)
}

// ReadRetained is like Read, but continues at a partition's new start if retention overtakes it. It then first calls
// expired with the extent as it now is. Records before that start may have been visited already. If expired is nil,
// it fails as Read does.
func (c Cluster) ReadRetained(
	ctx context.Context,
	extents []Extent,
	visit func(*Record) error,
	expired func(Extent),
) error {
	return c.withClient(ctx, func(client sarama.Client) error {
		leaders := leaderPool{client: client, fetchers: map[string]*Fetcher{}}
		defer leaders.close()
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

// withClient calls use with a temporary client. If use fails after ctx has ended, the error includes ctx's cause.
func (c Cluster) withClient(ctx context.Context, use func(sarama.Client) error) error {
	if err := c.Validate(); err != nil {
		return err
	}
	conf := c.SaramaConfig(ctx)
	conf.Net.ReadTimeout = readTimeout
	client, err := c.NewClient(conf)
	if err != nil {
		return fmt.Errorf("connect to the brokers: %w", err)
	}
	defer func() { _ = client.Close() }()
	if err := use(client); err != nil {
		return errors.Join(context.Cause(ctx), err)
	}
	return nil
}

// listExtent queries a partition's offsets. It retries while the partition is new or its leader is being elected.
func listExtent(
	ctx context.Context,
	client sarama.Client,
	topic string,
	partition int32,
	since time.Time,
) (Extent, error) {
	for attempt := 1; ; attempt++ {
		e, err := listExtentOnce(client, topic, partition, since)
		if !leaderNotReady(err) || attempt == leaderAttempts {
			return e, err
		}
		if retry.Sleep(ctx, leaderDelay) != nil {
			return e, err
		}
		if refreshErr := client.RefreshMetadata(topic); refreshErr != nil {
			return e, errors.Join(err, refreshErr)
		}
	}
}

func leaderNotReady(err error) bool {
	return errors.Is(err, sarama.ErrNotLeaderForPartition) ||
		errors.Is(err, sarama.ErrUnknownTopicOrPartition) ||
		errors.Is(err, sarama.ErrOffsetNotAvailable)
}

func listExtentOnce(client sarama.Client, topic string, partition int32, since time.Time) (Extent, error) {
	leader, err := client.Leader(topic, partition)
	// list does nothing once err is set, whether by Leader or by an earlier call. err is returned at the end.
	list := func(timestamp int64, isolation sarama.IsolationLevel) (offset int64) {
		if err == nil {
			offset, err = ListOffset(leader, topic, partition, timestamp, isolation)
		}
		return offset
	}
	e := Extent{Topic: topic, Partition: partition}
	e.Start = list(sarama.OffsetOldest, sarama.ReadUncommitted)
	e.End = list(sarama.OffsetNewest, sarama.ReadUncommitted)
	e.Stable = list(sarama.OffsetNewest, sarama.ReadCommitted)
	e.from = e.Start
	if !since.IsZero() {
		first := list(since.UnixMilli(), sarama.ReadUncommitted)
		if first < 0 { // every record is older
			first = e.Stable
		}
		e = e.From(first)
	}
	return e, err
}

package kafkaconn

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/sink/kafka/partitioner"
)

// The limits of SampleKeys.
const (
	sampleLookups    = 64       // topics whose offsets are listed together
	sampleTopics     = 10       // topics in which keys were found
	samplePartitions = 64       // partitions of each topic
	sampleKeys       = 50       // keys of a topic, after which no further partition is read
	sampleRecords    = 100      // records at the end of each partition
	sampleFetches    = 16       // fetches for each partition
	sampleFetchLimit = 2 << 20  // decompressed bytes in one response
	sampleTotalBytes = 16 << 20 // keys and values of all topics
)

// KeySample holds the keys and codecs of some of a topic's last records.
type KeySample struct {
	*partitioner.Sample
	Topic string
	Err   error // why a partition could not be read

	Codecs       map[string]bool // by name, such as none or lz4
	Recompressed bool            // the topic's compression.type is known to override the producers' codecs
}

// SampleKeys reads a few of the last records of existing topics. Their keys show which partitioner the previous
// producer used, so that outboxd can warn if its own would send a key to another partition.
//
// It samples the topics in order, until it reaches one of its limits, the brokers throttle it, or ctx ends.
// It needs the Read ACL on the topics, and joins no consumer group.
func (c Cluster) SampleKeys(ctx context.Context, topics []string) (samples []KeySample, err error) {
	err = c.withClient(ctx, func(client sarama.Client) error {
		s := keySampler{leaders: leaderPool{client: client, fetchers: map[string]*Fetcher{}}}
		defer s.leaders.close()
		for group := range slices.Chunk(topics, sampleLookups) {
			if s.done(ctx) {
				break
			}
			samples = append(samples, s.sampleGroup(ctx, group)...)
		}
		setRecompressed(ctx, client, samples)
		return nil
	})
	return samples, err
}

// setRecompressed sets Recompressed in each sample that has records. It ignores errors, because the DescribeConfigs ACL
// is optional: the field stays false for a topic whose settings cannot be read.
func setRecompressed(ctx context.Context, client sarama.Client, samples []KeySample) {
	const setting = "compression.type"
	var topics []string
	for _, s := range samples {
		if len(s.Codecs) > 0 {
			topics = append(topics, s.Topic)
		}
	}
	if len(topics) == 0 {
		return
	}
	settings, _ := SettingsOfTopics(ctx, client, topics, setting)
	for i, s := range samples {
		codec := settings[s.Topic].Values[setting]
		samples[i].Recompressed = codec != "" && codec != "producer"
	}
}

// keySampler reads the samples, and counts towards the limits that apply to all topics together.
type keySampler struct {
	leaders   leaderPool
	topics    int  // in which keys were found
	bytes     int  // read so far
	throttled bool // sampling then stops, to leave the rest of the quota for loading the checkpoint
}

func (s *keySampler) exhausted() bool {
	return s.topics >= sampleTopics || s.bytes >= sampleTotalBytes || s.throttled
}

func (s *keySampler) done(ctx context.Context) bool { return s.exhausted() || ctx.Err() != nil }

// sampleGroup lists the offsets of the topics together, and samples one topic after another until s is done.
func (s *keySampler) sampleGroup(ctx context.Context, topics []string) []KeySample {
	client := s.leaders.client
	_ = lookUpTogether(client, topics) // each sample gets its own error
	var samples []KeySample
	var extents []Extent
	firstExtent := []int{0} // of each sample, and one more for the end of the last
	for _, topic := range topics {
		if ctx.Err() != nil {
			break
		}
		partitions, err := client.Partitions(topic) // after an error there are none, so nothing is read
		samples = append(samples, KeySample{
			Sample: partitioner.NewSample(int32(len(partitions))),
			Topic:  topic,
			Err:    err,
			Codecs: map[string]bool{},
		})
		for _, partition := range partitions[:min(len(partitions), samplePartitions)] {
			extents = append(extents, Extent{Topic: topic, Partition: partition})
		}
		firstExtent = append(firstExtent, len(extents))
	}

	errs := listExtents(client, extents, time.Time{})
	for i := range samples {
		from, to := firstExtent[i], firstExtent[i+1]
		s.sample(ctx, &samples[i], extents[from:to], errs[from:to])
		if s.done(ctx) {
			return samples[:i+1]
		}
	}
	return samples
}

// sample reads the partitions of one topic. listErrs is the result of listExtents for them.
//
// It begins with the last one. If partitions were added, only the new ones show that today's count is in use.
func (s *keySampler) sample(ctx context.Context, sample *KeySample, extents []Extent, listErrs []error) {
	for n := range extents {
		i := (n + len(extents) - 1) % len(extents)
		err := listErrs[i]
		if err == nil {
			err = s.readTail(*sample, extents[i])
		}
		if err != nil {
			sample.Err = err
			s.throttled = errors.Is(err, ErrThrottled)
			s.leaders.close() // the connection may be broken; the next fetch reconnects
		}
		topicDone := sample.Keys() >= sampleKeys || Denied(sample.Err)
		if topicDone || s.done(ctx) {
			break
		}
	}
	if sample.Keys() > 0 {
		s.topics++
	}
}

// readTail adds a partition's last records to the sample. It includes open and aborted transactions, whose records were
// assigned to partitions like any others.
func (s *keySampler) readTail(sample KeySample, e Extent) error {
	request := FetchRequest{
		Topic:     sample.Topic,
		Partition: e.Partition,
		Offset:    max(e.Start, e.End-sampleRecords),
		MaxBytes:  minFetchBytes,
		Limit:     sampleFetchLimit,
	}
	for range sampleFetches {
		if request.Offset >= e.End || s.exhausted() {
			break
		}
		result, err := s.leaders.fetchOnce(request)
		switch {
		case errors.Is(err, errFetchTooLarge) && request.MaxBytes > 1:
			// That error has broken the connection. Reconnect, count the wasted bytes, and ask for less: a broker
			// always returns the first batch, so a MaxBytes of 1 fetches one batch at a time.
			s.leaders.close()
			s.bytes += sampleFetchLimit
			request.MaxBytes = 1
		case errors.Is(err, sarama.ErrOffsetOutOfRange): // retention has just deleted them
			return nil
		case err != nil:
			return err
		default:
			s.add(sample, request, result)
			request.Offset = result.Next
		}
	}
	return nil
}

func (s *keySampler) add(sample KeySample, request FetchRequest, result FetchResult) {
	for _, b := range result.Batches {
		for _, r := range b.Records {
			s.bytes += len(r.Key) + len(r.Value)
			if !b.Control && b.FirstOffset+r.OffsetDelta >= request.Offset { // a batch may begin before that offset
				sample.Add(producerOf(b), r.Key, request.Partition)
				sample.Codecs[b.Codec.String()] = true
			}
		}
	}
}

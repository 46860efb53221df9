package kafkaconn

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/sink"
)

const (
	// shortfallPatience outlasts the time after which a cluster drops a silent broker, and elects other leaders.
	shortfallPatience = 20 * time.Second
	shortfallTimeout  = 8 * time.Second // of one request
)

// ShortTopics returns the topics with a partition whose high watermark is below its end in ends. It ignores a topic that
// may not be described, and one that does not exist unless ifDeleted reports true. It needs no ACL beyond a producer's.
//
// A leader that has been replaced without knowing it answers with an old watermark, and has old metadata too. So a topic
// that looks short is confirmed with the metadata of every broker, of which the highest leader epoch counts (KIP-320).
// A new leader does not answer until its watermark has caught up (KIP-207).
func (c Cluster) ShortTopics(ctx context.Context, ends map[string][]int64, ifDeleted func(topic string) bool) ([]sink.Shortfall, error) {
	conf := c.SaramaConfig(ctx)
	conf.Net.ReadTimeout = shortfallTimeout
	search := shortfallSearch{conf: conf, ends: ends, ifDeleted: ifDeleted}
	topics := slices.DeleteFunc(slices.Sorted(maps.Keys(ends)), func(topic string) bool {
		return !slices.ContainsFunc(ends[topic], func(end int64) bool { return end > 0 })
	})

	began := time.Now()
	for confirming := false; len(topics) > 0; {
		metadata, err := Metadata(conf, topics)
		if err != nil {
			return nil, fmt.Errorf("look up topic %q: %w", topics[0], err)
		}
		view := clusterView{metadata: []*sarama.MetadataResponse{metadata}}
		if confirming {
			view.askEveryBroker(conf, topics)
		}
		short, err := search.find(topics, &view)
		switch {
		case err == nil && confirming:
			return short, nil
		case err == nil:
			topics, confirming = nil, true
			for _, s := range short {
				topics = append(topics, s.Topic)
			}
		case time.Since(began) > shortfallPatience, retry.Sleep(ctx, leaderDelay) != nil:
			return nil, errors.Join(context.Cause(ctx), err)
		}
	}
	return nil, nil
}

// EndsOf returns the ends of some partitions, in the form that ShortTopics takes. end returns 0 if it knows none.
func EndsOf(partitions map[string][]int32, end func(topic string, partition int32) int64) map[string][]int64 {
	ends := make(map[string][]int64, len(partitions))
	for topic, numbers := range partitions {
		ends[topic] = make([]int64, slices.Max(numbers)+1)
		for _, number := range numbers {
			ends[topic][number] = end(topic, number)
		}
	}
	return ends
}

// A clusterView has the metadata of one or more brokers.
type clusterView struct {
	metadata []*sarama.MetadataResponse
	silent   map[int32]error // the brokers that were asked in vain
}

// askEveryBroker adds the metadata of each broker that the first has listed.
func (v *clusterView) askEveryBroker(conf *sarama.Config, topics []string) {
	v.silent = map[int32]error{}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, listed := range v.metadata[0].Brokers {
		asking.Go(func() {
			metadata, err := askAt(conf, listed.Addr(), func(b *sarama.Broker) (*sarama.MetadataResponse, error) {
				return b.GetMetadata(sarama.NewMetadataRequest(conf.Version, topics))
			})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				v.silent[listed.ID()] = err
			} else {
				v.metadata = append(v.metadata, metadata)
			}
		})
	}
	asking.Wait()
}

func askAt[T any](conf *sarama.Config, address string, request func(*sarama.Broker) (T, error)) (result T, _ error) {
	b, err := Connect(conf, address)
	if err != nil {
		return result, err
	}
	defer b.Close() //nolint:errcheck // it was only read
	return request(b)
}

// ledPartition is a partition as the broker with its highest leader epoch knows it.
type ledPartition struct {
	*sarama.PartitionMetadata
	topic  string
	leader string // its address, or "" if there is none
}

// partitionsOf returns those that any broker knows of. The result is nil if the topic may not be described.
func (v *clusterView) partitionsOf(topic string) (map[int32]ledPartition, error) {
	partitions := map[int32]ledPartition{}
	for _, metadata := range v.metadata {
		at := slices.IndexFunc(metadata.Topics, func(t *sarama.TopicMetadata) bool { return t.Name == topic })
		if at < 0 {
			return nil, sarama.ErrIncompleteResponse
		}
		err := CodeError(metadata.Topics[at].Err)
		if Denied(err) {
			return nil, nil //nolint:nilnil // documented
		}
		if err != nil && !errors.Is(err, sarama.ErrUnknownTopicOrPartition) {
			return nil, err
		}
		for _, p := range metadata.Topics[at].Partitions {
			if known, ok := partitions[p.ID]; ok && known.LeaderEpoch >= p.LeaderEpoch {
				continue
			}
			led := ledPartition{PartitionMetadata: p, topic: topic}
			if i := slices.IndexFunc(metadata.Brokers, func(b *sarama.Broker) bool { return b.ID() == p.Leader }); i >= 0 {
				led.leader = metadata.Brokers[i].Addr()
			}
			partitions[p.ID] = led
		}
	}
	return partitions, nil
}

// shortfallSearch is one call of ShortTopics.
type shortfallSearch struct {
	conf      *sarama.Config
	ends      map[string][]int64
	ifDeleted func(topic string) bool
}

// find returns those of the topics that are short, according to one view of the cluster.
func (s shortfallSearch) find(topics []string, view *clusterView) (short []sink.Shortfall, _ error) {
	partitionsOf := map[string]map[int32]ledPartition{}
	byLeader := map[string][]ledPartition{}
	for _, topic := range topics {
		partitions, err := view.partitionsOf(topic)
		if err != nil {
			return nil, fmt.Errorf("look up topic %q: %w", topic, err)
		}
		if partitions == nil || (len(partitions) == 0 && !s.ifDeleted(topic)) {
			continue
		}
		partitionsOf[topic] = partitions
		for number, end := range s.ends[topic] {
			if p, exists := partitions[int32(number)]; exists && end > 0 {
				byLeader[p.leader] = append(byLeader[p.leader], p)
			}
		}
	}
	watermarks := map[PartitionID]int64{}
	for _, partitions := range byLeader {
		if err := s.listWatermarks(partitions, watermarks); err != nil {
			return nil, err
		}
	}

	for _, topic := range slices.Sorted(maps.Keys(partitionsOf)) {
		found := sink.Shortfall{Topic: topic, Watermarks: map[int32]int64{}, Deleted: len(partitionsOf[topic]) == 0}
		for number, end := range s.ends[topic] {
			id := PartitionID{topic, int32(number)}
			if watermarks[id] >= end {
				continue
			}
			if err := view.requireReplicas(partitionsOf[topic][id.Number]); err != nil {
				return nil, fmt.Errorf("confirm that topic %q, partition %d has lost records: %w", topic, number, err)
			}
			found.Watermarks[id.Number] = watermarks[id]
		}
		if len(found.Watermarks) > 0 {
			short = append(short, found)
		}
	}
	return short, nil
}

// requireReplicas fails if a replica of a partition has not answered, because it may be the leader by now. p is zero if
// the partition is unknown. Then any broker may be a replica, because those that have answered may have missed its creation.
func (v *clusterView) requireReplicas(p ledPartition) error {
	for broker, err := range v.silent {
		if p.PartitionMetadata == nil || slices.Contains(p.Replicas, broker) {
			return err
		}
	}
	return nil
}

// listWatermarks adds the high watermarks of partitions that have the same leader.
func (s shortfallSearch) listWatermarks(partitions []ledPartition, watermarks map[PartitionID]int64) error {
	request := sarama.NewOffsetRequest(sarama.MaxVersion)
	for _, p := range partitions {
		request.AddBlock(p.topic, p.ID, sarama.OffsetNewest, 1)
	}
	var response *sarama.OffsetResponse
	var err error = sarama.ErrLeaderNotAvailable
	if leader := partitions[0].leader; leader != "" {
		response, err = askAt(s.conf, leader, func(b *sarama.Broker) (*sarama.OffsetResponse, error) { return b.GetAvailableOffsets(request) })
	}
	for _, p := range partitions {
		if err == nil {
			watermarks[PartitionID{p.topic, p.ID}], err = watermarkOf(response, p)
		}
		if err != nil {
			return fmt.Errorf("list the offsets of topic %q, partition %d: %w", p.topic, p.ID, err)
		}
	}
	return nil
}

// watermarkOf refuses the answer of an earlier leader. sarama cannot put the epoch in the request, but the response has it.
func watermarkOf(response *sarama.OffsetResponse, p ledPartition) (int64, error) {
	watermark, err := listedOffset(response, p.topic, p.ID)
	if err != nil {
		return 0, err
	}
	if epoch := response.GetBlock(p.topic, p.ID).LeaderEpoch; response.Version >= 4 && 0 <= epoch && epoch < p.LeaderEpoch {
		return 0, sarama.ErrFencedLeaderEpoch
	}
	return watermark, nil
}

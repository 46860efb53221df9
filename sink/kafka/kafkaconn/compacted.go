package kafkaconn

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/IBM/sarama"
)

// compactedFetchBytes is the size of the fetches that ReadCompacted has in flight, to all leaders together.
const compactedFetchBytes = 4 << 20

// ReadCompacted passes every batch of some compacted, single-partition topics to visit, including those of open and
// aborted transactions. The topics of one leader share each request, so the number of round trips depends on their
// total size and not on their number. visit gets a topic's batches in order, but may be called concurrently for
// different topics.
//
// It returns the topics that it has finished. Those include, without any batch, the ones that are missing, may not be
// read, have several partitions or are known not to be compacted. It neither retries nor explains a failure, so the
// caller must read the other topics in another way.
func (c Cluster) ReadCompacted(ctx context.Context, topics []string, visit func(topic string, b *sarama.RecordBatch) error) (finished []string) {
	if len(topics) == 0 {
		return nil
	}
	conf := c.SaramaConfig(ctx)
	conf.Net.ReadTimeout = probeTimeout
	metadata, err := Metadata(conf, topics)
	if err != nil {
		return nil
	}

	byLeader := map[int32]map[string]*logCursor{}
	for _, t := range metadata.Topics {
		switch {
		case isInaccessible(t.Err), len(t.Partitions) > 1:
			finished = append(finished, t.Name)
		case t.Err == sarama.ErrNoError && len(t.Partitions) == 1 && t.Partitions[0].Err == sarama.ErrNoError:
			p := t.Partitions[0]
			if byLeader[p.Leader] == nil {
				byLeader[p.Leader] = map[string]*logCursor{}
			}
			byLeader[p.Leader][t.Name] = &logCursor{leaderEpoch: p.LeaderEpoch}
		}
	}

	var readers []*compactedReader
	var reading sync.WaitGroup
	for _, leader := range metadata.Brokers {
		logs := byLeader[leader.ID()]
		if logs == nil {
			continue
		}
		r := &compactedReader{logs: logs, visit: visit, fetchBytes: int32(compactedFetchBytes / len(byLeader))}
		readers = append(readers, r)
		reading.Go(func() {
			if r.leader, _ = Connect(conf, leader.Addr()); r.leader != nil {
				defer r.leader.Close() //nolint:errcheck // no request is pending
				_ = r.read()           // the unfinished topics are left to the caller
			}
		})
	}
	reading.Wait()
	for _, r := range readers {
		finished = append(finished, r.finished...)
	}
	return finished
}

func isInaccessible(err error) bool {
	return errors.Is(err, sarama.ErrUnknownTopicOrPartition) || errors.Is(err, sarama.ErrTopicAuthorizationFailed)
}

// logCursor is the part of a partition that remains to be read.
type logCursor struct {
	leaderEpoch int32
	next, end   int64
}

// compactedReader reads the topics of one leader.
type compactedReader struct {
	leader     *sarama.Broker
	fetchBytes int32
	visit      func(topic string, b *sarama.RecordBatch) error
	logs       map[string]*logCursor // by topic; a topic is removed when it fails or needs no reading
	finished   []string
}

// read makes two passes. During the first, a key may get a new record, and compaction may then remove the old one
// before it is read. So the second reads what was appended during the first.
func (r *compactedReader) read() error {
	if err := r.omitUncompacted(); err != nil {
		return err
	}
	if err := r.listOffsets(sarama.OffsetOldest, func(l *logCursor, offset int64) { l.next = offset }); err != nil {
		return err
	}
	for range 2 {
		if err := r.listOffsets(sarama.OffsetNewest, func(l *logCursor, offset int64) { l.end = offset }); err != nil {
			return err
		}
		if err := r.fetchToEnd(); err != nil {
			return err
		}
	}
	for topic := range r.logs {
		r.omit(topic)
	}
	return nil
}

// omit finishes a topic without reading any more of it.
func (r *compactedReader) omit(topic string) {
	delete(r.logs, topic)
	r.finished = append(r.finished, topic)
}

// omitUncompacted keeps the reader away from other applications' event topics, which can be of any size.
func (r *compactedReader) omitUncompacted() error {
	const setting = "cleanup.policy"
	all, err := describeConfigs(r.leader, sarama.TopicResource, slices.Collect(maps.Keys(r.logs)), []string{setting})
	for topic, settings := range all {
		policy, known := settings.Values[setting]
		switch {
		case known && policy != "compact":
			r.omit(topic)
		case !known && !Denied(settings.Err): // the DescribeConfigs ACL is optional
			delete(r.logs, topic)
		}
	}
	return err
}

func (r *compactedReader) listOffsets(timestamp int64, set func(*logCursor, int64)) error {
	if len(r.logs) == 0 {
		return nil
	}
	request := sarama.NewOffsetRequest(sarama.MaxVersion)
	for topic := range r.logs {
		request.AddBlock(topic, 0, timestamp, 1)
	}
	response, err := r.leader.GetAvailableOffsets(request)
	if err != nil {
		return err
	}
	for topic, l := range r.logs {
		if offset, err := listedOffset(response, topic, 0); err == nil {
			set(l, offset)
		} else {
			delete(r.logs, topic)
		}
	}
	return nil
}

// fetchToEnd reads each log up to its end. A topic may get nothing because the others have filled the response. But if
// none advances, the reason is one that needs the care of a Fetcher, such as a quota or batches that compaction has
// emptied, and those topics are given up.
func (r *compactedReader) fetchToEnd() error {
	for {
		request := &sarama.FetchRequest{Version: 11, MaxBytes: r.fetchBytes, SessionEpoch: -1}
		var unread []string
		for topic, l := range r.logs {
			if l.next < l.end {
				unread = append(unread, topic)
				request.AddBlock(topic, 0, l.next, r.fetchBytes, l.leaderEpoch)
			}
		}
		if len(unread) == 0 {
			return nil
		}
		response, err := r.leader.Fetch(request)
		if err != nil {
			return err
		}

		anyAdvanced := false
		for _, topic := range unread {
			if block := response.GetBlock(topic, 0); block != nil && r.take(topic, block) {
				anyAdvanced = true
			}
		}
		if !anyAdvanced {
			for _, topic := range unread {
				delete(r.logs, topic)
			}
		}
	}
}

// take visits the complete batches that were fetched for a topic, and reports whether that has brought it nearer to
// being finished or given up.
func (r *compactedReader) take(topic string, block *sarama.FetchResponseBlock) (advanced bool) {
	switch {
	case errors.Is(block.Err, sarama.ErrTopicAuthorizationFailed):
		r.omit(topic)
		return true
	case block.Err != sarama.ErrNoError:
		delete(r.logs, topic)
		return true
	}
	l := r.logs[topic]
	from := l.next
	for _, set := range block.RecordsSet {
		b := set.RecordBatch // nil in the format used before Kafka 0.11
		if b == nil || b.PartialTrailingRecord {
			break
		}
		if r.visit(topic, b) != nil {
			delete(r.logs, topic)
			return true
		}
		l.next = max(l.next, b.LastOffset()+1)
	}
	return l.next > from
}

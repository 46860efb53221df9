package kafkaconn

import (
	"sync"
	"time"

	"github.com/IBM/sarama"
)

// listExtents fills in the offsets of extents that name only their partitions, and returns an error, or nil, for each.
// It asks each leader about all of its partitions at once.
func listExtents(client sarama.Client, extents []Extent, since time.Time) []error {
	errs := make([]error, len(extents))
	queries := map[*sarama.Broker]offsetQuery{}
	for i := range extents {
		leader, err := client.Leader(extents[i].Topic, extents[i].Partition)
		errs[i] = err
		if err == nil {
			queries[leader] = append(queries[leader], queriedExtent{&extents[i], &errs[i]})
		}
	}
	var asking sync.WaitGroup
	for leader, query := range queries {
		asking.Go(func() { query.run(leader, since) })
	}
	asking.Wait()
	return errs
}

// offsetQuery holds the partitions of one leader.
type offsetQuery []queriedExtent

type queriedExtent struct {
	*Extent
	err *error // once it is set, later requests leave the partition out
}

func (q offsetQuery) run(leader *sarama.Broker, since time.Time) {
	q.list(leader, sarama.OffsetOldest, sarama.ReadUncommitted, func(e *Extent, offset int64) {
		e.Start = offset
		e.from = offset
	})
	q.list(leader, sarama.OffsetNewest, sarama.ReadUncommitted, func(e *Extent, offset int64) { e.End = offset })
	q.list(leader, sarama.OffsetNewest, sarama.ReadCommitted, func(e *Extent, offset int64) { e.Stable = offset })
	if since.IsZero() {
		return
	}
	q.list(leader, since.UnixMilli(), sarama.ReadUncommitted, func(e *Extent, first int64) {
		if first < 0 { // every record is older
			first = e.Stable
		}
		*e = e.From(first)
	})
}

// list is ListOffset for all partitions that have not failed. It calls set with the offset of each.
func (q offsetQuery) list(leader *sarama.Broker, timestamp int64, isolation sarama.IsolationLevel, set func(*Extent, int64)) {
	request := sarama.NewOffsetRequest(sarama.MaxVersion)
	request.IsolationLevel = isolation
	var asked offsetQuery
	for _, e := range q {
		if *e.err == nil {
			request.AddBlock(e.Topic, e.Partition, timestamp, 1)
			asked = append(asked, e)
		}
	}
	if len(asked) == 0 {
		return
	}

	response, err := leader.GetAvailableOffsets(request)
	for _, e := range asked {
		if err != nil {
			*e.err = err
			continue
		}
		var offset int64
		offset, *e.err = listedOffset(response, e.Topic, e.Partition)
		set(e.Extent, offset)
	}
}

// ListOffset returns a partition's first offset at or after a timestamp in milliseconds, or -1 if there is none. The
// timestamp can also be sarama.OffsetOldest or sarama.OffsetNewest. Uncommitted records count.
func ListOffset(leader *sarama.Broker, topic string, partition int32, timestamp int64) (int64, error) {
	request := sarama.NewOffsetRequest(sarama.MaxVersion)
	request.IsolationLevel = sarama.ReadUncommitted
	request.AddBlock(topic, partition, timestamp, 1)
	response, err := leader.GetAvailableOffsets(request)
	if err != nil {
		return 0, err
	}
	return listedOffset(response, topic, partition)
}

func listedOffset(response *sarama.OffsetResponse, topic string, partition int32) (int64, error) {
	block := response.GetBlock(topic, partition)
	if block == nil {
		return 0, sarama.ErrIncompleteResponse
	}
	return block.Offset, CodeError(block.Err)
}

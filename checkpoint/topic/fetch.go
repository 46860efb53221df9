package topic

import (
	"errors"
	"fmt"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/kafkaconn"
)

// offset returns the high watermark for sarama.OffsetNewest and the log start offset for
// sarama.OffsetOldest. For 0 it returns the offset of the first record, or -1 if there is none.
func (ses *session) offset(timestamp int64) (int64, error) {
	offset, err := kafkaconn.ListOffset(ses.leader.Broker, ses.cfg.Topic, 0, timestamp, sarama.ReadUncommitted)
	if err != nil {
		return 0, fmt.Errorf("list offsets: %w", err)
	}
	return offset, nil
}

// fetcher returns a fetchFunc for a log that is known to reach end.
func (ses *session) fetcher(end int64) fetchFunc {
	return func(from int64, maxBytes int32) (chunk, error) {
		request := kafkaconn.FetchRequest{Topic: ses.cfg.Topic, LeaderEpoch: ses.epoch, Offset: from, MaxBytes: maxBytes}
		result, err := ses.leader.Fetch(request)
		for errors.Is(err, kafkaconn.ErrThrottled) {
			result, err = ses.leader.Fetch(request)
		}
		switch {
		case err != nil:
			return chunk{}, fmt.Errorf("fetch at offset %d: %w", from, err)
		case result.HighWatermark < end:
			return chunk{}, fmt.Errorf("fetch at offset %d: the log ends at offset %d, but previously ended at %d", from, result.HighWatermark, end)
		case result.Next == from && len(result.Batches) == 0 && !result.Truncated:
			return chunk{next: result.HighWatermark, emptyToEnd: true}, nil
		}
		return chunk{batches: result.Batches, next: result.Next}, nil
	}
}

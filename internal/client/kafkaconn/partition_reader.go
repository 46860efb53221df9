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
)

// partitionReader reads the committed records of one Extent, a range of offsets in a partition.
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
	var emptySince time.Time // zero after a response with data
	lastServed := time.Now() // of the last response that was not ErrThrottled
	for request.Offset < r.extent.Stable {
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
			request.Offset = result.Next
			request.MaxBytes = nextFetchBytes(request.MaxBytes, result)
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
	out := Record{Topic: r.extent.Topic, Partition: r.extent.Partition}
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
		out.Headers = out.Headers[:0]
		for _, h := range record.Headers {
			out.Headers = append(out.Headers, Header{Name: string(h.Key), Value: h.Value})
		}
		if err := r.visit(&out); err != nil {
			return err
		}
	}
	return nil
}

package kafkaconn

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"

	"github.com/IBM/sarama"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy/xerial"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
	"golang.org/x/net/proxy"
)

// responseRecorder keeps the raw response to the latest request, which sarama does not expose. It is installed as the
// dialer of a single connection, and Dial returns the recorder itself as a wrapper around that connection.
type responseRecorder struct {
	net.Conn
	dialer   proxy.Dialer
	response []byte
	screen   func(response []byte) error // if not nil, it can refuse a response before sarama decodes it
}

func (r *responseRecorder) Dial(network, address string) (_ net.Conn, err error) {
	r.Conn, err = r.dialer.Dial(network, address)
	if err != nil {
		return nil, err
	}
	return r, nil
}

func (r *responseRecorder) Write(b []byte) (int, error) {
	r.response = r.response[:0]
	return r.Conn.Write(b)
}

func (r *responseRecorder) Read(b []byte) (int, error) {
	n, err := r.Conn.Read(b)
	r.response = append(r.response, b[:n]...)
	if r.screen != nil {
		if err := r.screen(r.response); err != nil {
			return 0, err
		}
	}
	return n, err
}

var errFetchTooLarge = errors.New("a record batch is too large")

// The layout of a record batch (KIP-98), counted from after its base offset and size.
const (
	batchCodecByte   = 10 // the low byte of the attributes
	batchCodecMask   = 7
	batchHeaderBytes = 49 // the records follow
)

// checkFetchSize examines the part of a Fetch response that has arrived. It returns errFetchTooLarge if the response,
// or its decompressed records, exceed limit bytes. Neither is limited by the request: a broker returns the first batch
// whatever its size. sarama's own limits are of no use here, because they apply to the whole process.
func checkFetchSize(response []byte, version int16, limit int) error {
	if len(response) < 4 {
		return nil
	}
	size := int(binary.BigEndian.Uint32(response))
	if size > limit {
		return errFetchTooLarge
	}
	if len(response) < 4+size {
		return nil // the rest has yet to arrive
	}

	batches, _ := rawBatches(response, version) // empty after an error, as when the partition is missing
	for remaining := limit; remaining >= 0; {
		batches.next(8) // base offset
		batch := batches.bytes()
		if batches.truncated || len(batch) < batchHeaderBytes {
			return nil // no complete batch is left
		}
		codec := sarama.CompressionCodec(batch[batchCodecByte] & batchCodecMask)
		remaining -= decompressedSize(codec, batch[batchHeaderBytes:], remaining)
	}
	return errFetchTooLarge
}

// decompressedSize returns the size of data once decompressed, or limit+1 if that exceeds limit or data is invalid.
func decompressedSize(codec sarama.CompressionCodec, data []byte, limit int) int {
	var r io.Reader = bytes.NewReader(data)
	var err error
	switch codec {
	case sarama.CompressionNone:
	case sarama.CompressionGZIP:
		r, err = gzip.NewReader(r)
	case sarama.CompressionLZ4:
		r = lz4.NewReader(r)
	case sarama.CompressionZSTD: // without concurrency, there is nothing to close
		r, err = zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(8<<20))
	case sarama.CompressionSnappy:
		const maxRatio = 22 // at best, three bytes of Snappy expand to 64
		data, err = xerial.DecodeCapped(make([]byte, 0, min(limit, maxRatio*len(data))), data)
		r = bytes.NewReader(data)
	}
	if err != nil {
		return limit + 1
	}
	size, err := io.Copy(io.Discard, io.LimitReader(r, int64(limit)+1))
	if err != nil {
		return limit + 1
	}
	return int(size)
}

// skipEmptyBatches returns the offset after the leading batches without records in the raw response to a
// single-partition Fetch (version 4 to 11), or offset if there are none.
//
// Compaction leaves such batches to preserve a producer's sequence number. sarama drops them and does not export where
// they end, so they look like a response with no batch at all. The two must be distinguished: a broker also returns no
// batch while it loads a segment from remote storage (KIP-1018), and advancing then would skip records.
func skipEmptyBatches(response []byte, version int16, offset int64) (int64, error) {
	batches, err := rawBatches(response, version)
	if err != nil {
		return 0, err
	}
	for {
		base := batches.int64()
		batch := decoder{b: batches.bytes()}
		batch.next(4 + 1 + 4 + 2) // leader epoch, magic, CRC, attributes
		lastDelta := batch.int32()
		batch.next(8 + 8 + 8 + 2 + 4) // timestamps, producer ID and epoch, base sequence
		if records := batch.int32(); records != 0 || batch.truncated {
			return offset, nil
		}
		offset = max(offset, base+int64(lastDelta)+1)
	}
}

// rawBatches returns the record batches in the raw response to a single-partition Fetch.
func rawBatches(response []byte, version int16) (decoder, error) {
	d := decoder{b: response}
	d.next(4 + 4 + 4) // size, correlation ID, throttle time
	if version >= 7 {
		d.next(2 + 4) // error code, session ID
	}
	topics := d.int32()
	d.string() // the topic's name
	partitions := d.int32()
	d.next(4 + 2 + 8 + 8) // partition, error code, high watermark, last stable offset
	if version >= 5 {
		d.next(8) // log start offset
	}
	d.next(max(0, d.int32()) * (8 + 8)) // aborted transactions
	if version >= 11 {
		d.next(4) // preferred read replica
	}
	batches := decoder{b: d.bytes()}

	if !d.consumedExactly() || topics != 1 || partitions != 1 {
		return decoder{}, errors.New("malformed fetch response")
	}
	return batches, nil
}

package kafkaconn

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"

	"github.com/IBM/sarama"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy/xerial"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

var errFetchTooLarge = errors.New("a record batch is too large")

// checkFetchSize examines the part of a Fetch response that has arrived. It returns errFetchTooLarge if the response, or its
// decompressed records, exceed limit bytes. Neither is limited by the request: a broker returns the first batch whatever
// its size. sarama's own limits apply to the whole process.
func checkFetchSize(response []byte, version int16, limit int) error {
	if len(response) < 4 {
		return nil
	}
	switch size := int(binary.BigEndian.Uint32(response)); {
	case size > limit:
		return errFetchTooLarge
	case len(response) < 4+size:
		return nil
	}
	batches, _ := rawBatches(response, version) // a response without the partition has none
	for limit >= 0 {
		batches.next(8) // base offset
		batch := batches.bytes()
		const attributesEnd, headerSize, codecMask = 11, 49, 7
		if batches.truncated || len(batch) < headerSize {
			return nil
		}
		limit -= decompressedSize(sarama.CompressionCodec(batch[attributesEnd-1]&codecMask), batch[headerSize:], limit)
	}
	return errFetchTooLarge
}

// decompressedSize returns more than limit if the data is larger than that, or invalid.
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
		const maxRatio = 22 // three bytes copy at most 64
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

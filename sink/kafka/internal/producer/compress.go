package producer

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sync"

	"github.com/IBM/sarama"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy/xerial"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// compressor compresses the records of one batch: call beginCompressed once, compressSome any number of times, and
// compressRest once. The zero value is ready to use.
type compressor struct {
	lz4  *lz4.Compressor
	gzip *gzip.Writer
}

const (
	// lz4FrameHeader is the magic number (4 bytes), the flags, the block size and a checksum of those two. It declares
	// what the Java client does: independent blocks of up to blockBytes, and no content checksum, because the batch
	// has its own.
	lz4FrameHeader = "\x04\x22\x4d\x18\x60\x40\x82"
	// lz4Uncompressed is set in the size of a block that is stored as it is.
	lz4Uncompressed = 1 << 31

	blockBytes = 64 << 10
)

// zstdEncoder is shared, because its state takes megabytes for each concurrent use.
var zstdEncoder = sync.OnceValue(func() *zstd.Encoder {
	e, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(2), zstd.WithWindowSize(1<<20)) // the options are valid
	return e
})

// beginCompressed appends what precedes the compressed data, if the codec does not write that itself.
func beginCompressed(dst []byte, codec sarama.CompressionCodec) []byte {
	if codec == sarama.CompressionLZ4 {
		return append(dst, lz4FrameHeader...)
	}
	return dst
}

// compressSome compresses a part of the batch early, while src is still in the CPU's cache, and appends it to dst.
// LZ4 takes only whole blocks, and zstd, snappy and gzip take nothing before compressRest. rest is what was not taken,
// moved to the start of src.
func (c *compressor) compressSome(dst, src []byte, codec sarama.CompressionCodec) (out, rest []byte) {
	switch codec {
	case sarama.CompressionNone:
		return append(dst, src...), src[:0]
	case sarama.CompressionLZ4:
		whole := len(src) - len(src)%blockBytes
		dst = c.appendLZ4Blocks(dst, src[:whole])
		return dst, append(src[:0], src[whole:]...)
	}
	return dst, src
}

// compressRest appends all of src, and ends the compressed data.
func (c *compressor) compressRest(dst, src []byte, codec sarama.CompressionCodec) []byte {
	switch codec {
	case sarama.CompressionLZ4:
		return append(c.appendLZ4Blocks(dst, src), 0, 0, 0, 0) // a block size of 0 ends the frame
	case sarama.CompressionZSTD:
		return zstdEncoder().EncodeAll(src, dst)
	case sarama.CompressionSnappy:
		return append(dst, xerial.Encode(nil, src)...) // Encode writes its header only to an empty buffer
	case sarama.CompressionGZIP:
		if c.gzip == nil {
			c.gzip = gzip.NewWriter(nil)
		}
		out := bytes.NewBuffer(dst)
		c.gzip.Reset(out)
		_, _ = c.gzip.Write(src) // writing to a buffer cannot fail
		_ = c.gzip.Close()
		return out.Bytes()
	}
	return append(dst, src...)
}

// appendLZ4Blocks appends src as LZ4 blocks. Each is a size of 4 bytes, followed by that much data.
func (c *compressor) appendLZ4Blocks(dst, src []byte) []byte {
	if c.lz4 == nil {
		c.lz4 = new(lz4.Compressor)
	}
	for block := range slices.Chunk(src, blockBytes) {
		// Compress into the spare capacity of dst, leaving room for the size.
		start := len(dst) + 4
		bound := lz4.CompressBlockBound(len(block))
		dst = slices.Grow(dst, 4+bound)
		n, err := c.lz4.CompressBlock(block, dst[start:start+bound])

		if err == nil && n > 0 && n < len(block) { // it shrank
			dst = binary.LittleEndian.AppendUint32(dst, uint32(n))
			dst = dst[:start+n] // the data is already there
		} else {
			dst = binary.LittleEndian.AppendUint32(dst, uint32(len(block))|lz4Uncompressed)
			dst = append(dst, block...)
		}
	}
	return dst
}

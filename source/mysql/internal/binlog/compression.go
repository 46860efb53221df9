package binlog

import (
	"bytes"
	"compress/flate"
	"compress/zlib"
	"errors"
	"fmt"
	"io"
)

var errCompressed = errors.New("compressed value is damaged")

// MariaDB compresses column values and events in the same way: a header byte, the uncompressed size in 1 to 4
// big-endian bytes, and the compressed data. These are the fields of the header byte.
const (
	headerSizeLength = 0x07 // the number of bytes that hold the size
	headerRawDeflate = 0x08 // of a value: the data has no zlib wrapper
	headerAlgorithm  = 0x70 // of an event: 0 for zlib, the only one
	headerCompressed = 0x80
)

// splitCompressed returns the uncompressed size and the data that follow the header byte of b.
func splitCompressed(b []byte) (size uint64, data []byte, ok bool) {
	n := int(b[0] & headerSizeLength)
	if n < 1 || n > 4 || len(b) < 1+n {
		return 0, nil, false
	}
	return bigEndian(b[1 : 1+n]), b[1+n:], true
}

// decompressValue decodes the value of a COMPRESSED column (compress_zlib in sql/field_comp.cc).
func decompressValue(b []byte) ([]byte, error) {
	if len(b) == 0 {
		return nil, nil
	}
	header := b[0]
	if header == 0 { // the value is stored as it is
		return b[1:], nil
	}
	size, data, ok := splitCompressed(b)
	if !ok || header&headerCompressed == 0 {
		return nil, errCompressed
	}

	compressed := bytes.NewReader(data)
	r := flate.NewReader(compressed)
	if header&headerRawDeflate == 0 {
		var err error
		r, err = zlib.NewReader(compressed)
		if err != nil {
			return nil, fmt.Errorf("decompress: %w", err)
		}
	}

	var out bytes.Buffer
	if err := inflate(&out, r, size); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

// inflate reads exactly size bytes. It allocates as data arrives, because size may be corrupt.
func inflate(out *bytes.Buffer, r io.Reader, size uint64) error {
	limit := int64(min(size, 1<<31))
	if err := CheckMemory(limit); err != nil {
		return err
	}
	n, err := out.ReadFrom(io.LimitReader(r, limit+1)) // one more byte reveals data that is too long
	if err != nil {
		return fmt.Errorf("decompress: %w", err)
	}
	if uint64(n) != size {
		return errCompressed
	}
	return nil
}

// Inflater decompresses the events that MariaDB compresses with log_bin_compress. It reuses the zlib state, whose 40 KB
// cost more to allocate than most events do to decompress. The zero value is ready to use.
type Inflater struct {
	compressed bytes.Reader
	zlib       io.ReadCloser
	out        bytes.Buffer
}

// Decompress decompresses the rows or the statement of an event (binlog_buf_uncompress in sql/log_event.cc). The
// result is valid until the next call.
func (i *Inflater) Decompress(b []byte) ([]byte, error) {
	if len(b) == 0 {
		return nil, ErrTruncated
	}
	size, data, ok := splitCompressed(b)
	if !ok || b[0]&headerAlgorithm != 0 {
		return nil, errCompressed
	}

	i.compressed.Reset(data)
	var err error
	if reusable, ok := i.zlib.(zlib.Resetter); ok {
		err = reusable.Reset(&i.compressed, nil)
	} else { // the first call
		i.zlib, err = zlib.NewReader(&i.compressed)
	}
	if err != nil {
		return nil, fmt.Errorf("decompress: %w", err)
	}

	if i.out.Cap() > maxRetainedBuffer {
		i.out = bytes.Buffer{}
	}
	i.out.Reset()
	if err := inflate(&i.out, i.zlib, size); err != nil {
		return nil, err
	}
	return i.out.Bytes(), nil
}

const maxRetainedBuffer = 1 << 20 // an Inflater frees a larger one

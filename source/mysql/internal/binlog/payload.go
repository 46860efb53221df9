package binlog

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"
)

// PayloadReader decompresses transactions (binlog_transaction_compression), reusing its buffers. The zero value is
// ready to use.
type PayloadReader struct {
	zstd      *zstd.Decoder
	reader    *bufio.Reader
	NeedsBody func(prefix []byte) bool // whether a large event is needed beyond its prefix; nil means always
}

// PayloadError is a failure to extract an event from a payload.
type PayloadError struct{ error }

func (e PayloadError) Unwrap() error { return e.error }

// ForEach passes handle the events of a Transaction_payload_event one by one, so a large transaction is never
// decompressed as a whole. The body has type-length-value fields up to a zero type, followed by the events without
// checksums.
func (p *PayloadReader) ForEach(e Event, handle func(Event) error) error {
	r := Reader{Data: e.Body}
	compression := uint64(0)
	for {
		kind := r.LengthEncoded()
		if r.Truncated {
			return ErrTruncated
		}
		if kind == 0 {
			break
		}
		field := Reader{Data: r.Bytes(int(r.LengthEncoded()))}
		if kind == 2 {
			compression = field.LengthEncoded()
		}
	}
	var compressed io.Reader = bytes.NewReader(r.Data)
	if e.Rest != nil {
		compressed = io.MultiReader(compressed, e.Rest)
	}
	switch compression {
	case 255: // none
		return p.events(compressed, handle)
	case 0:
		if p.zstd == nil {
			var err error
			p.zstd, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))
			if err != nil {
				return fmt.Errorf("decompress a transaction: %w", err)
			}
		}
		if err := p.zstd.Reset(compressed); err != nil {
			return fmt.Errorf("decompress a transaction: %w", err)
		}
		return p.events(p.zstd, handle)
	}
	return decodeError{fmt.Errorf("decompress a transaction: compression type %d is unknown", compression)}
}

func (p *PayloadReader) events(r io.Reader, handle func(Event) error) error {
	if p.reader == nil {
		p.reader = bufio.NewReaderSize(nil, payloadBufferSize)
	}
	p.reader.Reset(r)
	for {
		inner, err := p.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return PayloadError{fmt.Errorf("decompress a transaction: %w", err)}
		}
		if inner.Type == EventPayload {
			return ErrNestedTransaction
		}
		if err := handle(inner); err != nil {
			return err
		}
	}
}

const payloadBufferSize = 64 << 10

// next returns the next event, which is valid until the next call, or io.EOF.
func (p *PayloadReader) next() (Event, error) {
	head, err := p.reader.Peek(HeaderSize)
	switch {
	case errors.Is(err, io.EOF) && len(head) > 0:
		return Event{}, ErrTruncated
	case err != nil:
		return Event{}, err
	}
	size := int64(le.Uint32(head[9:]))
	if size < HeaderSize {
		return Event{}, ErrTruncated
	}
	b, err := p.reader.Peek(int(min(size, payloadBufferSize)))
	if err != nil {
		return Event{}, eofAsTruncated(err)
	}
	e := ParseHeader(b)
	switch {
	case size <= payloadBufferSize:
		_, err = p.reader.Discard(int(size))
	case p.NeedsBody != nil && !p.NeedsBody(b):
		b = bytes.Clone(b[:PrefixSize])
		_, err = p.reader.Discard(int(size))
	default:
		var whole bytes.Buffer // grows as data arrives, because size may be corrupt
		if err = CheckMemory(size); err == nil {
			_, err = io.CopyN(&whole, p.reader, size)
		}
		b = whole.Bytes()
	}
	if err != nil {
		return Event{}, eofAsTruncated(err)
	}
	e.Body = b[HeaderSize:]
	return e, nil
}

func eofAsTruncated(err error) error {
	if errors.Is(err, io.EOF) {
		return ErrTruncated
	}
	return err
}

package binlog

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"
)

// PayloadReader unpacks compressed transactions (binlog_transaction_compression), one after the other.
type PayloadReader struct {
	zstd      *zstd.Decoder
	reader    *bufio.Reader
	NeedsBody func(beginning []byte) bool // whether more of a large event is wanted; nil: always
}

// PayloadError is a failure to extract an event from a payload.
type PayloadError struct{ error }

func (e PayloadError) Unwrap() error { return e.error }

// ForEach gives the events of a payload as they come, so that a large transaction is never unpacked as a whole.
// Its fields are a type, a length and a value each, up to a zero type; what follows is
// the transaction's events without checksums (Transaction_payload_event).
func (u *PayloadReader) ForEach(e Event, handle func(Event) error) error {
	c := Reader{Data: e.Body}
	compression := uint64(0)
	for {
		kind := c.LengthEncoded()
		if c.Truncated {
			return ErrTruncated
		}
		if kind == 0 {
			break
		}
		field := Reader{Data: c.Bytes(int(c.LengthEncoded()))}
		if kind == 2 {
			compression = field.LengthEncoded()
		}
	}
	var compressed io.Reader = bytes.NewReader(c.Data)
	if e.Rest != nil {
		compressed = io.MultiReader(compressed, e.Rest)
	}
	switch compression {
	case 255: // none
		return u.events(compressed, handle)
	case 0:
		if u.zstd == nil {
			var err error
			if u.zstd, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1)); err != nil {
				return fmt.Errorf("decompress a transaction: %w", err)
			}
		}
		if err := u.zstd.Reset(compressed); err != nil {
			return fmt.Errorf("decompress a transaction: %w", err)
		}
		return u.events(u.zstd, handle)
	}
	return decodeError{fmt.Errorf("decompress a transaction: compression type %d is not known", compression)}
}

func (u *PayloadReader) events(r io.Reader, handle func(Event) error) error {
	if u.reader == nil {
		u.reader = bufio.NewReaderSize(nil, payloadBufferSize)
	}
	u.reader.Reset(r)
	for {
		inner, err := u.next()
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

// next gives an event, whose bytes hold until the next one is asked for; io.EOF: there is none.
func (u *PayloadReader) next() (Event, error) {
	head, err := u.reader.Peek(HeaderSize)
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
	b, err := u.reader.Peek(int(min(size, payloadBufferSize)))
	if err != nil {
		return Event{}, eofAsTruncated(err)
	}
	e := ParseHeader(b)
	switch {
	case size <= payloadBufferSize:
		_, err = u.reader.Discard(int(size))
	case u.NeedsBody != nil && !u.NeedsBody(b):
		b = bytes.Clone(b[:PrefixSize])
		_, err = u.reader.Discard(int(size))
	default:
		var whole bytes.Buffer // it grows as bytes come: what is claimed is not believed
		if err = CheckMemory(size); err == nil {
			_, err = io.CopyN(&whole, u.reader, size)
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

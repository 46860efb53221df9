package mysql

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"
)

// unpacker unpacks compressed transactions (binlog_transaction_compression), one after the other.
type unpacker struct {
	zstd   *zstd.Decoder
	reader *bufio.Reader
	needs  func(beginning []byte) bool // whether more of a large event is wanted; nil: always
}

// payload acts on the events of a compressed transaction.
func (d *decoder) payload(e event) error {
	if d.tx == nil {
		return errOutside
	}
	err := d.unpacker.each(e, func(inner event) error {
		if err := d.event(inner); err != nil {
			return err
		}
		if d.promise != nil && d.more != nil {
			return d.more()
		}
		return nil
	})
	if err != nil && e.rest == nil && errors.As(err, new(unpackError)) { // with e.rest, it may be the connection's error
		return decodeError{err}
	}
	return err
}

// unpackError is a failure to extract an event from a payload.
type unpackError struct{ error }

func (e unpackError) Unwrap() error { return e.error }

// each gives the events of a payload as they come, so that a large transaction is never unpacked as a whole.
// Its fields are a type, a length and a value each, up to a zero type; what follows is
// the transaction's events without checksums (Transaction_payload_event).
func (u *unpacker) each(e event, act func(event) error) error {
	c := cutter{b: e.body}
	compression := uint64(0)
	for {
		kind := c.lenenc()
		if c.short {
			return errShort
		}
		if kind == 0 {
			break
		}
		field := cutter{b: c.bytes(int(c.lenenc()))}
		if kind == 2 {
			compression = field.lenenc()
		}
	}
	var packed io.Reader = bytes.NewReader(c.b)
	if e.rest != nil {
		packed = io.MultiReader(packed, e.rest)
	}
	switch compression {
	case 255: // none
		return u.events(packed, act)
	case 0:
		if u.zstd == nil {
			var err error
			if u.zstd, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1)); err != nil {
				return fmt.Errorf("decompress a transaction: %w", err)
			}
		}
		if err := u.zstd.Reset(packed); err != nil {
			return fmt.Errorf("decompress a transaction: %w", err)
		}
		return u.events(u.zstd, act)
	}
	return decodeError{fmt.Errorf("decompress a transaction: compression type %d is not known", compression)}
}

func (u *unpacker) events(r io.Reader, act func(event) error) error {
	if u.reader == nil {
		u.reader = bufio.NewReaderSize(nil, unpackedBytes)
	}
	u.reader.Reset(r)
	for {
		inner, err := u.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return unpackError{fmt.Errorf("decompress a transaction: %w", err)}
		}
		if inner.kind == eventPayload {
			return errNested
		}
		if err := act(inner); err != nil {
			return err
		}
	}
}

const unpackedBytes = 64 << 10

// next gives an event, whose bytes hold until the next one is asked for; io.EOF: there is none.
func (u *unpacker) next() (event, error) {
	head, err := u.reader.Peek(headerBytes)
	switch {
	case errors.Is(err, io.EOF) && len(head) > 0:
		return event{}, errShort
	case err != nil:
		return event{}, err
	}
	size := int64(le.Uint32(head[9:]))
	if size < headerBytes {
		return event{}, errShort
	}
	b, err := u.reader.Peek(int(min(size, unpackedBytes)))
	if err != nil {
		return event{}, cutShort(err)
	}
	e := header(b)
	switch {
	case size <= unpackedBytes:
		_, err = u.reader.Discard(int(size))
	case u.needs != nil && !u.needs(b):
		b = bytes.Clone(b[:beginning])
		_, err = u.reader.Discard(int(size))
	default:
		var whole bytes.Buffer // it grows as bytes come: what is claimed is not believed
		if err = roomFor(size); err == nil {
			_, err = io.CopyN(&whole, u.reader, size)
		}
		b = whole.Bytes()
	}
	if err != nil {
		return event{}, cutShort(err)
	}
	e.body = b[headerBytes:]
	return e, nil
}

func cutShort(err error) error {
	if errors.Is(err, io.EOF) {
		return errShort
	}
	return err
}

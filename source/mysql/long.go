package mysql

import (
	"bytes"
	"errors"
	"hash/crc32"
	"io"

	"github.com/outboxd/outboxd/internal/heaplimit"
)

// PrefixSize is more than what stands before the rows in a rows event.
const PrefixSize = 4 << 10

// NeedsBody reports whether more of an event is wanted than its beginning b. A row of another table may be larger than our memory.
func (d *Decoder) NeedsBody(b []byte) bool {
	switch ParseHeader(b).Type {
	case EventWriteRows, EventWriteRowsV1, EventWriteRowsCompressed, EventWriteRowsCompressedV2:
		c := Reader{Data: b[HeaderSize:]}
		return d.tables[c.Uint(6)] != nil
	case EventUpdateRows, EventUpdateRowsV1, EventUpdateRowsCompressed, EventUpdateRowsCompressedV2, EventPartialUpdateRows,
		EventDeleteRows, EventDeleteRowsV1, EventDeleteRowsCompressed, EventDeleteRowsCompressedV2, EventRowsQuery, EventAnnotateRows,
		EventBeginLoadQuery, EventAppendBlock, EventPartialRowData:
		return false
	}
	return true
}

// largeEvent is an event of more than one packet, as far as it has come.
type largeEvent struct {
	wanted bool   // all of it is
	b      []byte // all, or its beginning, behind the byte that says what a packet is
	size   int    // that came, with that byte
	sum    uint32 // of what is not kept
}

// CheckMemory refuses what is too large to be held twice: as it came, and its values as text.
func CheckMemory(size int64) error {
	if size < MaxPacketSize {
		return nil
	}
	return heaplimit.Check(2 * size)
}

func (l *largeEvent) add(b []byte) {
	l.size += len(b)
	if l.wanted {
		l.b = append(l.b, b...)
		return
	}
	if l.b == nil {
		l.b, b = bytes.Clone(b[:PrefixSize]), b[1:]
	}
	l.sum = crc32.Update(l.sum, crc32.IEEETable, b)
}

// piece takes a packet of an event that is longer than one.
func (s *stream) piece(b []byte) error {
	l := s.long
	if l == nil && b[0] == 0 && ParseHeader(b[1:]).Type == EventPayload {
		return s.unpack(b[1:])
	}
	if l == nil {
		l = &largeEvent{wanted: b[0] != 0 || s.dec.NeedsBody(b[1:])}
		if l.wanted && b[0] == 0 {
			size := int64(ParseHeader(b[1:]).size)
			if err := CheckMemory(size); err != nil {
				return err
			}
			l.b = make([]byte, 0, size+1)
		}
		s.long = l
	}
	if l.add(b); len(b) == MaxPacketSize {
		return nil
	}
	s.long = nil
	if l.wanted {
		return s.packet(l.b)
	}
	s.caughtUp = false
	return s.placed(s.dec.passOver(l))
}

// crcResidue is the CRC-32 of anything with its own CRC-32 behind it.
const crcResidue = 0x2144df1c

// passOver acts on a long event of which the beginning is enough.
func (d *Decoder) passOver(l *largeEvent) error {
	e := ParseHeader(l.b[1:])
	if err := d.verify(e, l.size-1, l.sum); err != nil {
		return err
	}
	e.body = l.b[1+HeaderSize:]
	return d.DecodeEvent(e)
}

// eventStream is an event that is read while its packets come.
type eventStream struct {
	await func() ([]byte, error) // gives the next one
	b     []byte                 // of the one that is here: what is not read
	ended bool                   // it is the last one
	size  int                    // of those that came
	sum   uint32                 // of their bytes
}

// Read implements io.Reader.
func (a *eventStream) Read(p []byte) (int, error) {
	for len(a.b) == 0 {
		if a.ended {
			return 0, io.EOF
		}
		b, err := a.await()
		if err != nil {
			return 0, err
		}
		a.b, a.ended, a.size, a.sum = b, len(b) < MaxPacketSize, a.size+len(b), crc32.Update(a.sum, crc32.IEEETable, b)
	}
	n := copy(p, a.b)
	a.b = a.b[n:]
	return n, nil
}

// unpack acts on a compressed transaction that is longer than a packet, of which b is the first. It is never here as a
// whole: whoever wrote it, it may be larger than our memory.
func (s *stream) unpack(b []byte) error {
	if err := s.dec.Flush(); err != nil { // what stands before it
		return err
	}
	s.long, s.caughtUp = &largeEvent{}, false
	defer func() { s.long = nil }()
	e := ParseHeader(b)
	rest := &eventStream{await: s.await, b: b[PrefixSize:], size: len(b), sum: crc32.ChecksumIEEE(b)}
	length := int64(e.size) - PrefixSize
	if s.dec.Checksummed {
		length -= ChecksumSize
	}
	e.body, e.rest = b[HeaderSize:PrefixSize], io.LimitReader(rest, length)
	err := s.dec.DecodeEvent(e)
	if err == nil || errors.Is(err, ErrRewind) {
		if _, damage := io.Copy(io.Discard, rest); damage != nil {
			return damage
		}
		if damage := s.dec.verify(e, rest.size, rest.sum); damage != nil {
			s.dec.settled, err = 0, damage // nothing of it is handed on
		}
	}
	return s.placed(err)
}

// verify judges an event that was not kept, by its size and the CRC-32 of all its bytes.
func (d *Decoder) verify(e Event, size int, sum uint32) error {
	switch {
	case int(e.size) != size:
		return e.sizeError(size)
	case d.Checksummed && sum != crcResidue:
		return e.checksumError()
	}
	return nil
}

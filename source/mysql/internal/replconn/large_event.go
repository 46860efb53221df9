package replconn

import (
	"bytes"
	"errors"
	"hash/crc32"
	"io"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

// largeEvent collects a message that does not fit into one packet, and so arrives as packets of binlog.MaxPacketSize
// and a shorter last one. Such an event may have nothing to do with the outbox and still exceed our memory, so it is
// read in one of three ways:
//
//   - If the decoder needs all of it, as for outbox rows, the packets are joined.
//   - If the decoder needs only its prefix, the first binlog.PrefixSize bytes, the rest is checksummed and discarded.
//     That is the case for the rows of another table.
//   - A compressed transaction is not collected, but decoded while its packets arrive; see streamPayload.
type largeEvent struct {
	keepAll bool
	message []byte // all of it if keepAll is set, or else its prefix; starts with the message type byte
	size    int    // of the whole message so far
	crc     uint32 // of the event so far, unless keepAll is set
}

func (l *largeEvent) add(packet []byte) {
	l.size += len(packet)
	if l.keepAll {
		l.message = append(l.message, packet...)
		return
	}
	if l.message == nil {
		l.message = bytes.Clone(packet[:binlog.PrefixSize])
		packet = packet[1:] // the message type is not part of the event
	}
	l.crc = crc32.Update(l.crc, crc32.IEEETable, packet)
}

// handlePart handles one packet of a multi-packet message.
func (d *Dump) handlePart(packet []byte) error {
	if d.large == nil { // this is the first one
		header := binlog.ParseHeader(packet[1:])
		if packet[0] == messageEvent && header.Type == binlog.EventPayload { // a compressed transaction
			return d.streamPayload(packet[1:])
		}
		large, err := d.beginLargeEvent(packet, int64(header.Size))
		if err != nil {
			return err
		}
		d.large = large
	}

	large := d.large
	large.add(packet)
	if len(packet) == binlog.MaxPacketSize { // a shorter packet ends the message
		return nil
	}
	d.large = nil
	if large.keepAll {
		return d.handleMessage(large.message)
	}
	return d.decodePrefix(large)
}

// beginLargeEvent decides from a message's first packet how much of it to keep. eventSize is from the event's header.
func (d *Dump) beginLargeEvent(first []byte, eventSize int64) (*largeEvent, error) {
	if first[0] != messageEvent { // it has no header, so its size is unknown
		return &largeEvent{keepAll: true}, nil
	}
	if !d.Decoder.NeedsBody(first[1:]) {
		return &largeEvent{keepAll: false}, nil
	}
	if err := binlog.CheckMemory(eventSize); err != nil {
		return nil, err
	}
	return &largeEvent{keepAll: true, message: make([]byte, 0, eventSize+1)}, nil // the event and the type byte
}

// decodePrefix verifies a complete event of which only the prefix was kept, and decodes that prefix.
func (d *Dump) decodePrefix(large *largeEvent) error {
	d.caughtUp = false
	event := binlog.ParseHeader(large.message[1:])
	if err := event.Verify(large.size-1, large.crc, d.Decoder.Checksummed); err != nil {
		return d.decodeError(err)
	}
	event.Body = large.message[1+binlog.HeaderSize:]
	return d.decodeError(d.Decoder.DecodeEvent(&event))
}

// streamPayload decodes a multi-packet compressed transaction while its packets arrive, because it may be larger than
// memory, even if it has no outbox rows. first is the first packet, without the message type byte.
func (d *Dump) streamPayload(first []byte) error {
	if err := d.flush(); err != nil { // pass on the earlier transactions first
		return err
	}
	d.caughtUp = false
	d.large = &largeEvent{} // only a flag here: while it is set, d.Fill keeps its enlarged read buffer
	defer func() { d.large = nil }()

	// The decoder gets the start of the event in Body, and reads the remainder, up to the checksum, from Rest.
	event := binlog.ParseHeader(first)
	rest := &messageReader{
		next:      d.awaitPacket,
		remaining: first[binlog.PrefixSize:],
		size:      len(first),
		crc:       crc32.ChecksumIEEE(first),
	}
	restSize := int64(event.Size) - binlog.PrefixSize
	if d.Decoder.Checksummed {
		restSize -= binlog.ChecksumSize
	}
	event.Body = first[binlog.HeaderSize:binlog.PrefixSize]
	event.Rest = io.LimitReader(rest, restSize)

	// ErrRewind is no failure: the decoder asks to read a large transaction again. A corrupt event must not cause that,
	// so the request is passed on only after the checksum has been verified.
	decodeErr := d.Decoder.DecodeEvent(&event)
	if decodeErr != nil && !errors.Is(decodeErr, txn.ErrRewind) {
		return d.decodeError(decodeErr)
	}

	// The checksum comes last, so it can be verified only after the transaction was decoded.
	if _, readErr := io.Copy(io.Discard, rest); readErr != nil {
		return readErr
	}
	if corrupt := event.Verify(rest.size, rest.crc, d.Decoder.Checksummed); corrupt != nil {
		d.Decoder.DiscardCommitted()
		return d.decodeError(corrupt)
	}
	return d.decodeError(decodeErr) // nil or ErrRewind
}

// messageReader reads the remaining packets of a message.
type messageReader struct {
	next      func() ([]byte, error)
	remaining []byte // of the current packet
	last      bool   // the current packet ends the message
	size      int    // of the packets so far
	crc       uint32 // of the packets so far
}

func (m *messageReader) Read(p []byte) (int, error) {
	for len(m.remaining) == 0 {
		if m.last {
			return 0, io.EOF
		}
		packet, err := m.next()
		if err != nil {
			return 0, err
		}
		m.remaining = packet
		m.last = len(packet) < binlog.MaxPacketSize
		m.size += len(packet)
		m.crc = crc32.Update(m.crc, crc32.IEEETable, packet)
	}
	n := copy(p, m.remaining)
	m.remaining = m.remaining[n:]
	return n, nil
}

package mysql

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/outboxd/outboxd/source/internal/monotime"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

// bufferBytes is the usual size of a dump's buffer. It grows for a larger packet.
const bufferBytes = 256 << 10

// Each packet has a header with the length of its payload (three bytes) and a sequence number (one byte). A message is
// one payload, or several if they have the maximum size. Its first byte says what it is.
const (
	packetHeaderSize = 4

	messageEvent = 0x00 // a binlog event follows
	messageEnd   = 0xfe
	messageError = 0xff // a two-byte error code and a text follow

	eventTypeOffset = 5 // in a message: after its first byte and the event's four-byte timestamp
)

var errClosed = errors.New("stream closed")

// errDumpEnded means that the server has ended a dump without an error.
var errDumpEnded = errors.New("read the binlog: the server ended the dump")

// dump is one request for the binlog, as a replica makes it. It reads packets from the connection and feeds their
// events to a decoder. One goroutine owns it.
//
// The protocol has no acknowledgements: while that goroutine does not read, the server's dump thread waits.
type dump struct {
	Decoder    *txn.Decoder
	Conn       net.Conn            // set by Open
	Seek       *client.SeekTimeout // extends timeout while the server may be seeking a GTID
	HoldsLease func() bool         // reports whether this is still the active instance; may be nil

	buf      []byte // buf[readPos:writePos] is received but not parsed
	readPos  int
	writePos int
	large    *largeEvent // the multi-packet event being received, or nil

	timeout  time.Duration // for each read
	server   client.Server
	caughtUp bool // the server had nothing more to send at its last heartbeat

	// Other goroutines may read these.
	lastReceived *monotime.Atomic
	received     atomic.Uint64 // bytes
}

// newDump returns an unopened dump. It fails if the server sends nothing for timeout.
func newDump(dec *txn.Decoder, timeout time.Duration) *dump {
	return &dump{Decoder: dec, buf: make([]byte, bufferBytes), timeout: timeout, lastReceived: monotime.New(time.Now())}
}

// Open requests the binlog on a new connection. The caller closes d.Conn.
func (d *dump) Open(ctx context.Context, c *client.Client, from client.DumpRequest) error {
	conn, checksummed, err := c.OpenDump(ctx, from)
	if err != nil {
		return err
	}
	d.Conn = conn
	d.Decoder.Checksummed = checksummed
	d.server = c.Server
	d.readPos = 0
	d.writePos = 0
	d.large = nil
	return nil
}

// CloseWith arranges for the connection to be closed when ctx ends or the returned function is called.
func (d *dump) CloseWith(ctx context.Context) (closeNow func()) {
	conn := d.Conn
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	return func() {
		stop()
		_ = conn.Close()
	}
}

// noteActivity records that the server is responding.
func (d *dump) noteActivity() { d.lastReceived.Store(time.Now()) }

// readUntil decodes events until done returns true or the server ends the dump, and then closes the connection.
func (d *dump) readUntil(ctx context.Context, done func(txn.Progress) bool) error {
	closeConn := d.CloseWith(ctx)
	defer closeConn()
	for !done(d.Decoder.Progress()) {
		err := d.readPacket()
		switch {
		case errors.Is(err, errDumpEnded):
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil:
			return err
		}
	}
	return nil
}

// readPacket waits for one packet, decodes it, and hands over the transactions that it completes.
func (d *dump) readPacket() error {
	packet, err := d.awaitPacket()
	if err != nil {
		return err
	}
	if err := d.Handle(packet); err != nil {
		return err
	}
	return d.flush()
}

// flush hands the decoder's completed transactions to their consumer, if it has one.
func (d *dump) flush() error {
	if d.Decoder.Flush == nil {
		return nil
	}
	return d.Decoder.Flush()
}

// NextPacket consumes the next packet and returns its payload, which is valid until the next Fill. If the packet is not
// completely buffered, it makes room for the rest and returns nil.
func (d *dump) NextPacket() []byte {
	if d.writePos-d.readPos < packetHeaderSize {
		return nil
	}
	size := packetHeaderSize + int(binlog.Uint24(d.buf[d.readPos:]))
	if d.writePos-d.readPos < size {
		d.grow(size)
		return nil
	}
	payload := d.buf[d.readPos+packetHeaderSize : d.readPos+size]
	d.readPos += size
	return payload
}

// awaitPacket is NextPacket that reads from the connection as needed.
func (d *dump) awaitPacket() ([]byte, error) {
	for {
		if b := d.NextPacket(); b != nil {
			return b, nil
		}
		if err := d.Fill(); err != nil {
			return nil, err
		}
	}
}

// grow ensures that a packet of n bytes fits in the buffer.
func (d *dump) grow(n int) {
	if n <= len(d.buf)-d.readPos {
		return
	}
	b := d.buf
	if n > len(b) {
		b = make([]byte, n)
	}
	d.writePos = copy(b, d.buf[d.readPos:d.writePos])
	d.readPos = 0
	d.buf = b
}

// Fill waits for more bytes.
func (d *dump) Fill() error {
	if d.readPos == d.writePos {
		d.readPos = 0
		d.writePos = 0
		if len(d.buf) > 8*bufferBytes && d.large == nil { // give back the memory that a large packet needed
			d.buf = make([]byte, bufferBytes)
		}
	}
	if len(d.buf)-d.writePos < bufferBytes/8 { // little room is left, so move the unparsed bytes to the front
		d.writePos = copy(d.buf, d.buf[d.readPos:d.writePos])
		d.readPos = 0
	}

	timeout := d.Seek.Extend(d.timeout) // d.Seek may be nil
	_ = d.Conn.SetReadDeadline(time.Now().Add(timeout))
	n, err := d.Conn.Read(d.buf[d.writePos:])
	switch {
	case n > 0:
		d.writePos += n
		d.noteActivity()
		d.received.Add(uint64(n))
	case isTimeout(err):
		d.Seek.Expired(timeout)
		return fmt.Errorf("read the binlog: the server sent nothing for %s, not even a heartbeat", timeout)
	case errors.Is(err, io.EOF):
		return errors.New("read the binlog: the server closed the connection")
	case err != nil:
		return fmt.Errorf("read the binlog: %w", err)
	}
	return nil
}

// isTimeout reports whether a read failed because its deadline passed.
func isTimeout(err error) bool {
	var netErr net.Error
	return errors.As(err, &netErr) && netErr.Timeout()
}

// endSeek restores the normal timeout once the dump has reached the end of the binlog.
func (d *dump) endSeek() {
	d.Seek.Reset()
	d.Seek = nil
}

// Handle handles one packet, which is a whole message or a part of one.
func (d *dump) Handle(packet []byte) error {
	if len(packet) == binlog.MaxPacketSize || d.large != nil {
		return d.handlePart(packet)
	}
	return d.handleMessage(packet)
}

// handleMessage handles a complete message. Its first byte says whether it is an event, an error or the end.
func (d *dump) handleMessage(message []byte) error {
	switch {
	case len(message) == 0:
		return binlog.ErrTruncated
	case message[0] == messageEvent:
		if len(message) > eventTypeOffset {
			// The server sends a heartbeat when it has nothing else. A rotation adds no transaction, so a dump that
			// was caught up stays so.
			eventType := message[eventTypeOffset]
			heartbeat := eventType == binlog.EventHeartbeat || eventType == binlog.EventHeartbeatV2
			stillCaughtUp := d.caughtUp && eventType == binlog.EventRotate
			d.caughtUp = heartbeat || stillCaughtUp
			if eventType == binlog.EventHeartbeat {
				d.endSeek()
			}
		}
		return d.decodeError(d.Decoder.Decode(message[1:]))
	case message[0] == messageError && len(message) >= 3:
		cause := client.ParseErrorPacket(message)
		return d.serverError(fmt.Errorf("read the binlog: the server ended the dump: %w", cause))
	case message[0] == messageEnd:
		return errDumpEnded
	}
	return fmt.Errorf("read the binlog: unknown packet type %d", message[0])
}

// IsLast reports whether the server ends the dump with a packet that has yet to be handled, rather than sending an
// event or a further part of one.
func (d *dump) IsLast(packet []byte) bool {
	return d.large == nil && len(packet) > 0 && packet[0] >= messageEnd
}

// CaughtUp reports whether the dump is at the end of the binlog.
func (d *dump) CaughtUp() bool { return d.caughtUp }

// UpdateCaughtUp is called when every complete packet has been handled. A heartbeat shows that the dump is at the end
// of the binlog, but a busy server sends none. So the dump also counts as caught up if the buffer is empty and the last
// event's timestamp is current.
func (d *dump) UpdateCaughtUp(isCurrent func(timestamp time.Time) bool) {
	progress := d.Decoder.Progress()
	if !d.caughtUp && d.readPos == d.writePos {
		d.caughtUp = isCurrent(time.Unix(int64(progress.Timestamp), 0))
	}
	if d.caughtUp && progress.HasTransaction {
		d.endSeek() // the server has found the start position, so reads no longer need a longer timeout
	}
}

// LastReceived returns when the server last responded. Any goroutine may call it.
func (d *dump) LastReceived() time.Time { return d.lastReceived.Load() }

// ReceivedBytes returns how much the server has sent. Any goroutine may call it.
func (d *dump) ReceivedBytes() uint64 { return d.received.Load() }

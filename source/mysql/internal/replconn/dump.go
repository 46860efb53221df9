package replconn

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/internal/monotime"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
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

// ErrDumpEnded means that the server has ended a dump without an error.
var ErrDumpEnded = errors.New("read the binlog: the server ended the dump")

// Dump reads packets from a connection, and feeds their events to a decoder. One goroutine owns it.
//
// The protocol has no acknowledgements: while that goroutine does not read, the server's dump thread waits.
type Dump struct {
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

	// See LastReceived and ReceivedBytes.
	lastReceived *monotime.Atomic
	received     atomic.Uint64 // bytes
}

// NewDump returns an unopened dump. It fails if the server sends nothing for timeout.
func NewDump(dec *txn.Decoder, timeout time.Duration) *Dump {
	return &Dump{Decoder: dec, buf: make([]byte, bufferBytes), timeout: timeout, lastReceived: monotime.New(time.Now())}
}

// Open requests the binlog on a new connection. The caller closes it, normally through CloseWith.
func (d *Dump) Open(ctx context.Context, c *client.Client, from client.DumpRequest) error {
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
func (d *Dump) CloseWith(ctx context.Context) (closeNow func()) {
	conn := d.Conn
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	return func() {
		stop()
		_ = conn.Close()
	}
}

// Fill waits for more bytes.
func (d *Dump) Fill() error {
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

// NextPacket consumes the next packet and returns its payload, which is valid until the next Fill. If the packet is not
// completely buffered, it makes room for the rest and returns nil.
func (d *Dump) NextPacket() []byte {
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

// grow ensures that a packet of n bytes fits in the buffer.
func (d *Dump) grow(n int) {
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

// Handle handles one packet, which is a whole message or a part of one.
func (d *Dump) Handle(packet []byte) error {
	if len(packet) == binlog.MaxPacketSize || d.large != nil {
		return d.handlePart(packet)
	}
	return d.handleMessage(packet)
}

// handleMessage handles a complete message. Its first byte says whether it is an event, an error or the end.
func (d *Dump) handleMessage(message []byte) error {
	switch {
	case len(message) == 0:
		return binlog.ErrTruncated
	case message[0] == messageEvent:
		if len(message) > eventTypeOffset {
			// The server sends a heartbeat when it has nothing else. A rotation adds no transaction, so a dump that
			// was caught up stays so.
			eventType := message[eventTypeOffset]
			heartbeat := eventType == binlog.EventHeartbeat || eventType == binlog.EventHeartbeatV2
			d.caughtUp = heartbeat || (d.caughtUp && eventType == binlog.EventRotate)
			if eventType == binlog.EventHeartbeat {
				d.endSeek()
			}
		}
		return d.decodeError(d.Decoder.Decode(message[1:]))
	case message[0] == messageError && len(message) >= 3:
		cause := client.ParseErrorPacket(message)
		return d.serverError(fmt.Errorf("read the binlog: the server ended the dump: %w", cause))
	case message[0] == messageEnd:
		return ErrDumpEnded
	}
	return fmt.Errorf("read the binlog: unknown packet type %d", message[0])
}

// IsLast reports whether the server ends the dump with a packet that has yet to be handled, rather than sending an
// event or a further part of one.
func (d *Dump) IsLast(packet []byte) bool {
	return d.large == nil && len(packet) > 0 && packet[0] >= messageEnd
}

// CaughtUp reports whether the dump is at the end of the binlog.
func (d *Dump) CaughtUp() bool { return d.caughtUp }

// UpdateCaughtUp is called when every complete packet has been handled. A heartbeat shows that the dump is at the end
// of the binlog, but a busy server sends none. So the dump also counts as caught up if the buffer is empty and the last
// event's timestamp is current.
func (d *Dump) UpdateCaughtUp(isCurrent func(timestamp time.Time) bool) {
	progress := d.Decoder.Progress()
	if !d.caughtUp && d.readPos == d.writePos {
		d.caughtUp = isCurrent(time.Unix(int64(progress.Timestamp), 0))
	}
	if d.caughtUp && progress.HasTransaction {
		d.endSeek() // the server has found the start position, so reads no longer need a longer timeout
	}
}

// endSeek restores the normal timeout once the dump has reached the end of the binlog.
func (d *Dump) endSeek() {
	d.Seek.Reset()
	d.Seek = nil
}

// LastReceived returns when the server last responded. Any goroutine may call it.
func (d *Dump) LastReceived() time.Time { return d.lastReceived.Load() }

// ReceivedBytes returns how much the server has sent. Any goroutine may call it.
func (d *Dump) ReceivedBytes() uint64 { return d.received.Load() }

// noteActivity records that the server is responding.
func (d *Dump) noteActivity() { d.lastReceived.Store(time.Now()) }

// readUntil decodes events until done returns true or the server ends the dump, and then closes the connection.
func (d *Dump) readUntil(ctx context.Context, done func(txn.Progress) bool) error {
	closeConn := d.CloseWith(ctx)
	defer closeConn()
	for !done(d.Decoder.Progress()) {
		err := d.readPacket()
		switch {
		case errors.Is(err, ErrDumpEnded):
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
func (d *Dump) readPacket() error {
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
func (d *Dump) flush() error {
	if d.Decoder.Flush == nil {
		return nil
	}
	return d.Decoder.Flush()
}

// awaitPacket is NextPacket that reads from the connection as needed.
func (d *Dump) awaitPacket() ([]byte, error) {
	for {
		if b := d.NextPacket(); b != nil {
			return b, nil
		}
		if err := d.Fill(); err != nil {
			return nil, err
		}
	}
}

// decodeError adds the position to a decoder's error, and turns it into a fault if a retry cannot help.
func (d *Dump) decodeError(err error) error {
	if err == nil {
		return nil
	}
	return d.Decoder.Classify(fmt.Errorf("read the binlog after %s: %w", d.Decoder.Progress().Committed, err))
}

// errSameServerID is MariaDB's ER_SLAVE_SAME_ID: another replica has connected with this one's server ID. MySQL needs
// no such case, because it distinguishes replicas by a UUID, which is new for each dump.
const errSameServerID = 4052

// serverError converts the errors that a retry cannot fix into faults.
func (d *Dump) serverError(err error) error {
	if d.server.MariaDB && client.IsTruncatedBinlog(err) { // MySQL repairs such a file during recovery
		return fault.New(fault.CodePositionLost, fault.ExitPosition, err,
			fmt.Sprintf("binlog %s ends in the middle of an event", d.Decoder.Progress().Read.File),
			fault.Detail("The server crashed while writing it. Rows committed just before the crash may be missing from the binlog."),
			position.FixRecover("Run"))
	}
	if modeErr := gtidModeError(&d.server, err); modeErr != nil {
		return modeErr
	}

	switch client.ErrorCode(err) {
	case mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG:
		return d.Decoder.Classify(err)
	case errSameServerID:
		// If the lease is lost, the other replica is the instance that took over, and nothing is misconfigured.
		if d.HoldsLease != nil && d.HoldsLease() {
			const fix = "Change one of the IDs: OUTBOXD_MYSQL_SERVER_ID here, or server_id on the replica. By default outboxd derives its ID from OUTBOXD_NAME and the source URL."
			return fault.Config(fault.CodeServerID, fix, err,
				"another replica has connected with the same server ID, and the server allows only one of them")
		}
	}
	return client.Explain(err)
}

// gtidModeError returns a fault if the server refuses to send transactions that do not match its current gtid_mode,
// and otherwise nil. Only the message identifies this error.
func gtidModeError(server *client.Server, err error) error {
	refusals := [...]struct{ message, mode, preposition string }{
		{"Cannot replicate anonymous transaction when @@GLOBAL.GTID_MODE = ON", "ON", "without"},
		{"Cannot replicate GTID-transaction when @@GLOBAL.GTID_MODE = OFF", "OFF", "with"},
	}
	for _, c := range refusals {
		if !strings.Contains(err.Error(), c.message) {
			continue
		}
		const afterwards = "When outboxd has published an event committed after that change"
		fix := fault.Join(
			fault.SQL("", "SET GLOBAL gtid_mode = "+c.mode+"_PERMISSIVE"),
			fault.SQL(afterwards+":", "SET GLOBAL gtid_mode = "+c.mode))
		switch {
		case server.Provider.IsAWS():
			fix = fault.Join(server.SetVariable("gtid_mode", c.mode+"_PERMISSIVE"), fault.Do("%s, set it to %s again.", afterwards, c.mode))
		case server.Provider != client.ProviderSelfManaged:
			fix = position.FixStartOver(string(server.Provider) + " does not allow changing gtid_mode back, so run")
		}
		return fault.New(fault.CodeServerSetting, fault.ExitConfig, err,
			fmt.Sprintf("the binlog has transactions %s GTIDs at the checkpoint, and the server does not send them while gtid_mode is %s", c.preposition, c.mode),
			fix)
	}
	return nil
}

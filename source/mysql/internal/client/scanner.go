package client

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
)

// Scanner reads a range of the binlog in an auxiliary dump. It skips unwanted events after their header.
type Scanner struct {
	At, End binlog.Coordinates        // the current coordinates, and where to stop
	Wants   func(eventType byte) bool // selects the event types to read
	// OnEvent receives those events. An event larger than 16 MiB is cut to its first packet.
	OnEvent EventHandler
	OnRead  func()                      // if not nil, called before each read
	OnSlow  func(at binlog.Coordinates) // if not nil, called once if the scan takes more than slowScan

	checksummed bool   // events end in a checksum
	body        []byte // reused for each event
	afterTorn   string // for FileAfterTorn: the file that follows the last one that ended inside an event
}

// EventHandler receives an event, and the scan's coordinates before it.
type EventHandler = func(e binlog.Event, from binlog.Coordinates) error

const (
	slowScan       = 10 * time.Second
	scanBufferSize = 256 << 10
)

// Scan runs x on a new connection, until its end or until x.OnEvent returns ErrStopScan.
func (c *Client) Scan(ctx context.Context, x *Scanner) error {
	q, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = q.Close() }()
	if err := q.Scan(ctx, x); !errors.Is(err, ErrStopScan) {
		return err
	}
	return nil
}

// Scan runs x from x.At to x.End. Afterwards the session can only be closed.
func (q *Session) Scan(ctx context.Context, x *Scanner) (err error) {
	if x.At.Offset > math.MaxUint32 { // the dump command has a 32-bit offset, so read the file from its start
		x.At.Offset = binlog.FirstOffset
	}
	x.checksummed, err = q.startDump(ctx, DumpRequest{File: x.At.File, Offset: x.At.Offset, Auxiliary: true})
	if err != nil {
		return fmt.Errorf("read the binlog from %s: %w", x.At, err)
	}
	conn := q.NetConn()
	stopWatching := interruptWhenDone(ctx, conn)
	defer stopWatching()
	if err := x.Read(ctx, conn); !IsTruncatedBinlog(err) {
		return err
	}

	// The file is torn: a crash has left half an event at its end. No dump gets past that, so the scan continues with
	// the next file, on a new connection.
	x.afterTorn = binlog.NextFile(x.At.File)
	x.At = binlog.FileStart(x.afterTorn)
	return q.client.Scan(ctx, x)
}

// Read runs the scanner on a connection whose dump has started.
func (x *Scanner) Read(ctx context.Context, conn net.Conn) error {
	r := bufio.NewReaderSize(x.timedReader(ctx, conn), scanBufferSize)
	continues := false // the next packet is a further part of a large event
	for x.At.Before(x.End) {
		length, err := readPacketLength(r)
		if err == nil {
			var ended bool
			ended, err = x.readPacket(r, length, continues)
			if ended {
				return err
			}
		}
		// err is now from either read. Cancellation makes a read fail, so it is reported in preference to err.
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			return fmt.Errorf("read the binlog at %s: %w", x.At, err)
		}
		continues = length == binlog.MaxPacketSize
	}
	return nil
}

// timedReader returns a reader of conn that gives each read its own deadline, and calls OnRead and OnSlow.
func (x *Scanner) timedReader(ctx context.Context, conn net.Conn) io.Reader {
	started := time.Now()
	onSlow := x.OnSlow // nil once it has been called
	return readerFunc(func(b []byte) (int, error) {
		if x.OnRead != nil {
			x.OnRead()
		}
		if onSlow != nil && time.Since(started) > slowScan {
			onSlow(x.At)
			onSlow = nil
		}
		if err := conn.SetReadDeadline(time.Now().Add(ReadTimeout)); err != nil {
			return 0, err
		}
		if ctx.Err() != nil { // the deadline above has overwritten the one that cancellation set
			return 0, context.Cause(ctx)
		}
		return conn.Read(b)
	})
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// readPacketLength consumes a packet's header, and returns the length of the rest.
func readPacketLength(r *bufio.Reader) (int, error) {
	header, err := r.Peek(packetHeaderSize)
	if err != nil {
		return 0, err
	}
	length := int(binlog.Uint24(header))
	_, _ = r.Discard(packetHeaderSize)
	return length, nil
}

// readPacket consumes the rest of one packet. That is a status byte, followed by an event unless the dump ends or
// fails. continues means that it is instead the continuation of a large event.
//
// If ended is set, the scan is over and err is its result. Otherwise an error means that the packet could not be read.
func (x *Scanner) readPacket(r *bufio.Reader, length int, continues bool) (ended bool, err error) {
	if continues || length == 0 {
		_, err := r.Discard(length)
		return false, err
	}
	const bodyStart = 1 + binlog.HeaderSize // after the status byte and the event's header
	head, err := r.Peek(min(length, bodyStart))
	if err != nil {
		return false, err
	}
	switch {
	case head[0] == mysql.EOF_HEADER:
		return true, nil
	case head[0] != mysql.OK_HEADER: // an error packet
		text := make([]byte, length)
		if _, err := io.ReadFull(r, text); err != nil {
			return false, err
		}
		return true, fmt.Errorf("read the binlog at %s: %w", x.At, Explain(ParseErrorPacket(text)))
	case len(head) < bodyStart:
		return false, binlog.ErrTruncated
	}

	e := binlog.ParseHeader(head[1:])
	neededByScanner := e.Type == binlog.EventRotate || e.Type == binlog.EventFormatDescription
	if !neededByScanner && !x.Wants(e.Type) {
		x.At.Offset = binlog.NextOffset(x.At.Offset, &e)
		_, err := r.Discard(length)
		return false, err
	}

	x.body = append(x.body[:0], make([]byte, length)...)
	if _, err := io.ReadFull(r, x.body); err != nil {
		return false, err
	}
	if length == binlog.MaxPacketSize { // the rest of the event, with any checksum, is in packets that will be skipped
		e.Body = x.body[bodyStart:]
	} else if err := e.Parse(x.body[1:], x.checksummed); err != nil {
		return true, err
	}
	if err := x.Handle(e); err != nil {
		return true, err
	}
	return false, nil
}

// Handle advances the scanner over one event that it has read in full.
func (x *Scanner) Handle(e binlog.Event) (err error) {
	switch e.Type {
	case binlog.EventRotate:
		to, err := binlog.ParseRotate(&e)
		if err != nil {
			return err
		}
		// A dump begins with an artificial rotate event that only names the file that the scan is in already.
		if e.Flags&binlog.FlagArtificial != 0 && to.File == x.At.File {
			return nil
		}
		x.At = to
		return nil
	case binlog.EventFormatDescription:
		x.checksummed, err = binlog.ParseChecksumFlag(e.Body)
		if err != nil {
			return err
		}
		if !x.Wants(e.Type) {
			return nil
		}
	}
	from := x.At
	x.At.Offset = binlog.NextOffset(x.At.Offset, &e)
	return x.OnEvent(e, from)
}

// ErrStopScan is returned by an event handler to end a scan successfully.
var ErrStopScan = errors.New("stop the scan")

// ScanFile passes handle the events of the given types from start to the end of its file, or until handle returns
// ErrStopScan.
func (c *Client) ScanFile(ctx context.Context, start binlog.Coordinates, handle EventHandler, types ...byte) error {
	_, err := c.scanRange(ctx, start, binlog.FileStart(binlog.NextFile(start.File)), handle, types...)
	return err
}

// scanRange is ScanFile up to end. It returns the coordinates it reached.
func (c *Client) scanRange(ctx context.Context, start, end binlog.Coordinates, handle EventHandler, types ...byte) (binlog.Coordinates, error) {
	wants := func(eventType byte) bool { return slices.Contains(types, eventType) }
	scanner := &Scanner{At: start, End: end, OnEvent: handle, Wants: wants}
	err := c.Scan(ctx, scanner)
	return scanner.At, err
}

// ReadFile reads a binlog file and discards its events. onRead, if not nil, is called before each read.
func (c *Client) ReadFile(ctx context.Context, name string, onRead func()) error {
	return c.Scan(ctx, &Scanner{
		At:     binlog.FileStart(name),
		End:    binlog.FileStart(binlog.NextFile(name)),
		OnRead: onRead,
		Wants:  func(byte) bool { return false },
	})
}

// FileAfterTorn looks between start and end for torn files: those that end in the middle of an event, as after a crash.
// It returns the name of the file that follows the last torn one, or "" if none is torn.
func (c *Client) FileAfterTorn(ctx context.Context, start, end binlog.Coordinates) (string, error) {
	scanner := &Scanner{At: start, End: end, Wants: func(byte) bool { return false }}
	err := c.Scan(ctx, scanner)
	return scanner.afterTorn, err
}

// TransactionEnd returns the offset after the transaction that begins at start. onRead may be nil.
func (c *Client) TransactionEnd(ctx context.Context, start binlog.Coordinates, onRead func()) (uint64, error) {
	end := start.Offset
	scanner := &Scanner{
		At:     start,
		End:    binlog.Coordinates{File: binlog.NextFile(start.File)},
		OnRead: onRead,
		Wants:  func(byte) bool { return true },
	}
	scanner.OnEvent = func(e binlog.Event, _ binlog.Coordinates) error {
		if binlog.IsGTID(e.Type) && end > start.Offset { // the next transaction begins
			return ErrStopScan
		}
		end = max(end, scanner.At.Offset) // the scanner is already past e
		return nil
	}
	if err := c.Scan(ctx, scanner); err != nil {
		return 0, err
	}
	return end, nil
}

// CheckpointSearch looks for the last Binlog_checkpoint event of a MariaDB binlog file. These events have nothing to do
// with outboxd's checkpoint. Each names the oldest file that may have a transaction which has not committed. The last
// one names its own file, and the server writes it soon after a rotation. For example, file 7 begins with an event that
// names file 6, and gets one that names file 7 once every transaction in file 6 has committed.
//
// The search serves to find the binlog position of a snapshot.
type CheckpointSearch struct {
	Oldest string // the file that the latest event names; transactions in earlier files have committed
	End    uint32 // the offset after that event, modulo 2^32

	PassedTransaction bool               // the part of the file that was searched has a transaction
	Next              binlog.Coordinates // where the search continues
}

// Done reports whether the last Binlog_checkpoint event of file has been found.
func (s *CheckpointSearch) Done(file string) bool { return s.Oldest == file && s.Next.File == file }

// Continue searches the rest of file on a new connection, until the search is done or the binlog ends.
func (s *CheckpointSearch) Continue(ctx context.Context, c *Client, file string) (err error) {
	if s.Next.File != file {
		s.Next = binlog.FileStart(file)
		s.PassedTransaction = false
	}
	handle := func(e binlog.Event, _ binlog.Coordinates) error {
		if e.Type == binlog.EventMariaGTID {
			s.PassedTransaction = true
			return nil
		}
		// It is a Binlog_checkpoint event, whose body is a file name after its 4-byte length.
		body := binlog.Reader{Data: e.Body}
		nameLength := int(body.Uint(4))
		name := body.Bytes(nameLength)
		if err := body.Err(); err != nil {
			return err
		}
		s.Oldest = string(name)
		s.End = e.EndOffset
		if s.Oldest == file {
			return ErrStopScan
		}
		return nil
	}
	end := binlog.FileStart(binlog.NextFile(file))
	s.Next, err = c.scanRange(ctx, s.Next, end, handle, binlog.EventBinlogCheckpoint, binlog.EventMariaGTID)
	return err
}

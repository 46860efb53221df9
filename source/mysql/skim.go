package mysql

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math"
	"net"
	"time"
)

// Coordinates__b is a place in the log of one server.
type Coordinates__b struct {
	File   string
	Offset uint64
}

func (p Coordinates__b) String() string { return fmt.Sprintf("%s:%d", p.File, p.Offset) }

// Before compares places by the number at the end of the file's name.
func (p Coordinates__b) Before(o Coordinates__b) bool {
	switch {
	case p.File == o.File:
		return p.Offset < o.Offset
	case len(p.File) != len(o.File):
		return len(p.File) < len(o.File)
	}
	return p.File < o.File
}

// Scanner reads a stretch of the log beside the stream. Of most events only the header is looked at.
type Scanner struct {
	At, End     Coordinates__b // how far it is read, and where to stop
	checksummed bool
	Wants       func(kind byte) bool // events to be read
	// OnEvent gets those, and from where each begins. Of one that is longer than a packet (16 MiB) it gets the first.
	OnEvent func(e Event, from Coordinates__b) error
	OnRead  func()                  // called as bytes come
	OnSlow  func(at Coordinates__b) // called once when it takes long
	body    []byte
}

// Scan reads from x.at to x.end.
func (s *Source) Scan(ctx context.Context, q *Session, x *Scanner) (err error) {
	if x.At.Offset > math.MaxUint32 { // the command has room for less
		x.At.Offset = 4
	}
	from := Start{at: Position{MariaDB: s.server.MariaDB}, file: x.At.File, Offset: x.At.Offset, Auxiliary: true}
	if x.checksummed, err = s.startDump(ctx, q, from); err != nil {
		return fmt.Errorf("read the log from %s: %w", x.At, err)
	}
	conn := q.Conn.Conn.Conn
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	if err = x.Read(ctx, conn); !IsTruncatedBinlog(err) {
		return err
	}
	x.At = Coordinates__b{NextFile(x.At.File), 4}
	if q, err = s.Connect(ctx); err != nil {
		return err
	}
	defer func() { _ = q.Close() }()
	return s.Scan(ctx, q, x)
}

func (x *Scanner) Read(ctx context.Context, conn net.Conn) error {
	started, reported, continues := time.Now(), false, false
	r := bufio.NewReaderSize(readerFunc(func(b []byte) (int, error) { // each read has its own deadline
		x.OnRead()
		if !reported && time.Since(started) > 10*time.Second {
			reported = true
			x.OnSlow(x.At)
		}
		if err := conn.SetReadDeadline(time.Now().Add(ReadTimeout)); err != nil {
			return 0, err
		}
		if ctx.Err() != nil { // it ended before: the deadline that ended it is undone
			return 0, context.Cause(ctx)
		}
		return conn.Read(b)
	}), bufferBytes)
	for x.At.Before(x.End) {
		head, err := r.Peek(4)
		length := 0
		if err == nil {
			length = int(Uint24(head))
			_, _ = r.Discard(4)
			var ended bool
			if ended, err = x.readPacket(r, length, continues); ended {
				return err
			}
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			return fmt.Errorf("read the log, at %s: %w", x.At, err)
		}
		continues = length == MaxPacketSize
	}
	return nil
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// readPacket takes one packet of that length.
func (x *Scanner) readPacket(r *bufio.Reader, length int, continues bool) (ended bool, err error) {
	if continues || length == 0 {
		_, err := r.Discard(length)
		return false, err
	}
	b, err := r.Peek(min(length, 1+HeaderSize))
	if err != nil {
		return false, err
	}
	switch {
	case b[0] == 0xfe:
		return true, nil
	case b[0] != 0:
		text := make([]byte, length)
		if _, err := io.ReadFull(r, text); err != nil {
			return false, err
		}
		return true, fmt.Errorf("read the log, at %s: %w", x.At, ParseErrorPacket(text))
	case len(b) < 1+HeaderSize:
		return false, ErrTruncated
	}
	e := ParseHeader(b[1:])
	if e.Type != EventRotate && e.Type != EventFormatDescription && !x.Wants(e.Type) {
		x.At.Offset = NextOffset(x.At.Offset, e)
		_, err := r.Discard(length)
		return false, err
	}
	x.body = append(x.body[:0], make([]byte, length)...)
	if _, err := io.ReadFull(r, x.body); err != nil {
		return false, err
	}
	if length == MaxPacketSize {
		e.body = x.body[1+HeaderSize:]
		err = x.Handle(e)
		return err != nil, err
	}
	if e, err = ParseEvent(x.body[1:], x.checksummed); err == nil {
		err = x.Handle(e)
	}
	return err != nil, err
}

func (x *Scanner) Handle(e Event) (err error) {
	switch e.Type {
	case EventRotate:
		if len(e.body) < 8 {
			return ErrTruncated
		}
		if file := string(e.body[8:]); file != x.At.File || e.flags&FlagArtificial == 0 {
			x.At = Coordinates__b{file, le.Uint64(e.body)}
		}
		return nil
	case EventFormatDescription:
		if x.checksummed, err = ParseChecksumFlag(e.body); err != nil || !x.Wants(e.Type) {
			return err
		}
	}
	from := x.At
	x.At.Offset = NextOffset(x.At.Offset, e)
	return x.OnEvent(e, from)
}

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

// logPlace is a place in the log of one server.
type logPlace struct {
	file string
	pos  uint64
}

func (p logPlace) String() string { return fmt.Sprintf("%s:%d", p.file, p.pos) }

// before compares places by the number at the end of the file's name.
func (p logPlace) before(o logPlace) bool {
	switch {
	case p.file == o.file:
		return p.pos < o.pos
	case len(p.file) != len(o.file):
		return len(p.file) < len(o.file)
	}
	return p.file < o.file
}

// skimmer reads a stretch of the log beside the stream. Of most events only the header is looked at.
type skimmer struct {
	at, end     logPlace // how far it is read, and where to stop
	checksummed bool
	wants       func(kind byte) bool // events to be read
	// event gets those, and from where each begins. Of one that is longer than a packet (16 MiB) it gets the first.
	event func(e event, from logPlace) error
	heard func()            // called as bytes come
	slow  func(at logPlace) // called once when it takes long
	body  []byte
}

// skim reads from x.at to x.end.
func (s *Source) skim(ctx context.Context, q *session, x *skimmer) (err error) {
	if x.at.pos > math.MaxUint32 { // the command has room for less
		x.at.pos = 4
	}
	from := start{at: place{mariadb: s.server.mariadb}, file: x.at.file, pos: x.at.pos, beside: true}
	if x.checksummed, err = s.dump(ctx, q, from); err != nil {
		return fmt.Errorf("read the log from %s: %w", x.at, err)
	}
	conn := q.Conn.Conn.Conn
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	if err = x.read(ctx, conn); !breaksOff(err) {
		return err
	}
	x.at = logPlace{nextFile(x.at.file), 4}
	if q, err = s.connect(ctx); err != nil {
		return err
	}
	defer func() { _ = q.Close() }()
	return s.skim(ctx, q, x)
}

func (x *skimmer) read(ctx context.Context, conn net.Conn) error {
	began, told, continues := time.Now(), false, false
	r := bufio.NewReaderSize(readerFunc(func(b []byte) (int, error) { // each read has its own deadline
		x.heard()
		if !told && time.Since(began) > 10*time.Second {
			told = true
			x.slow(x.at)
		}
		if err := conn.SetReadDeadline(time.Now().Add(silenceLimit)); err != nil {
			return 0, err
		}
		if ctx.Err() != nil { // it ended before: the deadline that ended it is undone
			return 0, context.Cause(ctx)
		}
		return conn.Read(b)
	}), bufferBytes)
	for x.at.before(x.end) {
		head, err := r.Peek(4)
		length := 0
		if err == nil {
			length = int(le24(head))
			_, _ = r.Discard(4)
			var ended bool
			if ended, err = x.packet(r, length, continues); ended {
				return err
			}
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			return fmt.Errorf("read the log, at %s: %w", x.at, err)
		}
		continues = length == maxPacket
	}
	return nil
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// packet takes one packet of that length.
func (x *skimmer) packet(r *bufio.Reader, length int, continues bool) (ended bool, err error) {
	if continues || length == 0 {
		_, err := r.Discard(length)
		return false, err
	}
	b, err := r.Peek(min(length, 1+headerBytes))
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
		return true, fmt.Errorf("read the log, at %s: %w", x.at, errorPacket(text))
	case len(b) < 1+headerBytes:
		return false, errShort
	}
	e := header(b[1:])
	if e.kind != eventRotate && e.kind != eventFormatDescription && !x.wants(e.kind) {
		x.at.pos = reckon(x.at.pos, e)
		_, err := r.Discard(length)
		return false, err
	}
	x.body = append(x.body[:0], make([]byte, length)...)
	if _, err := io.ReadFull(r, x.body); err != nil {
		return false, err
	}
	if length == maxPacket {
		e.body = x.body[1+headerBytes:]
		err = x.take(e)
		return err != nil, err
	}
	if e, err = parseEvent(x.body[1:], x.checksummed); err == nil {
		err = x.take(e)
	}
	return err != nil, err
}

func (x *skimmer) take(e event) (err error) {
	switch e.kind {
	case eventRotate:
		if len(e.body) < 8 {
			return errShort
		}
		if file := string(e.body[8:]); file != x.at.file || e.flags&flagArtificial == 0 {
			x.at = logPlace{file, le.Uint64(e.body)}
		}
		return nil
	case eventFormatDescription:
		if x.checksummed, err = describesChecksums(e.body); err != nil || !x.wants(e.kind) {
			return err
		}
	}
	from := x.at
	x.at.pos = reckon(x.at.pos, e)
	return x.event(e, from)
}

package replconn

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/monotime"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// StreamConfig describes a Stream.
type StreamConfig struct {
	// Decoder says where the stream starts and what it extracts.
	Decoder pgoutput.Config
	// Confirmed is the LSN that is reported to the server until Confirm raises it.
	Confirmed pglogrepl.LSN
	WALEnd    *WALEnd
	// Until, if not 0, is an LSN that is delivered as a position as soon as the stream has passed it.
	Until pglogrepl.LSN
	// Abort, if not nil, delivers an error for Next to return.
	Abort <-chan error

	idleInterval time.Duration // Options.IdleInterval
}

// Stream reads batches from a replication connection. Its methods only signal the receiver, which
// runs in a separate goroutine and owns the connection.
type Stream struct {
	link     *link
	receiver *receiver // not to be used until ended is closed
	log      *zap.Logger
	abort    <-chan error

	closeOnce sync.Once
	ended     chan struct{} // closed when the receiver has exited
	err       error         // valid once ended is closed
}

// link is the state that a Stream shares with its receiver.
type link struct {
	conn         net.Conn // the Stream only interrupts reads and closes it
	batches      chan source.Batch
	confirmed    atomic.Uint64 // LSN of the saved checkpoint
	wake         chan struct{} // buffered; signals that confirmed has advanced
	closing      chan struct{}
	lastReceived *monotime.Atomic
	bytes        atomic.Uint64
}

// errClosed ends the receiver after Close.
var errClosed = errors.New("stream closed")

// Stream starts replication and passes ownership of the connection to the returned Stream.
func (c *Conn) Stream(ctx context.Context, cfg StreamConfig) (*Stream, error) {
	if err := c.startReplication(ctx, cfg.Decoder.Start.LSN); err != nil {
		return nil, err
	}
	hijacked, err := c.pg.Hijack()
	if err != nil {
		return nil, fmt.Errorf("take over the replication connection: %w", err)
	}
	cfg.idleInterval = c.opts.IdleInterval
	return startStream(hijacked, cfg)
}

func startStream(h *pgconn.HijackedConn, cfg StreamConfig) (*Stream, error) {
	l := &link{conn: h.Conn, batches: make(chan source.Batch), wake: make(chan struct{}, 1), closing: make(chan struct{}), lastReceived: monotime.New(time.Now())}
	l.confirmed.Store(uint64(cfg.Confirmed))
	r := newReceiver(l, cfg)
	if err := r.buf.adopt(h.Frontend); err != nil {
		_ = h.Conn.Close()
		return nil, fmt.Errorf("read the stream's first messages: %w", err)
	}
	s := &Stream{link: l, receiver: r, log: cfg.Decoder.Logger, abort: cfg.Abort, ended: make(chan struct{})}
	go func() {
		defer close(s.ended)
		// After a fault the connection still works, and Close uses it to report the last checkpoint.
		if s.err = r.run(); fault.As(s.err) == nil {
			_ = l.conn.Close()
		}
	}()
	return s, nil
}

// Next implements source.Stream.
func (s *Stream) Next(ctx context.Context) (source.Batch, error) {
	select {
	case b := <-s.link.batches:
		return b, nil
	case <-s.ended:
		return source.Batch{}, s.err
	case err := <-s.abort:
		return source.Batch{}, err
	case <-ctx.Done():
		return source.Batch{}, context.Cause(ctx)
	}
}

// Ended returns a channel that is closed when the stream has failed or been closed.
func (s *Stream) Ended() <-chan struct{} { return s.ended }

// Confirm implements source.Stream.
func (s *Stream) Confirm(pos source.Position) {
	p, err := position.Parse(pos)
	if err != nil {
		s.log.Error("cannot confirm an invalid position", zap.Error(err))
		return
	}
	for {
		old := s.link.confirmed.Load()
		if uint64(p.LSN) <= old {
			return
		}
		if s.link.confirmed.CompareAndSwap(old, uint64(p.LSN)) {
			break
		}
	}
	select {
	case s.link.wake <- struct{}{}:
	default:
	}
	// The receiver sets its read deadline before it checks wake, so either it sees the signal or
	// this interrupts its read.
	s.interruptRead()
}

func (s *Stream) interruptRead() { _ = s.link.conn.SetReadDeadline(time.Unix(1, 0)) }

// LastReceived implements source.LastReceivedReporter.
func (s *Stream) LastReceived() time.Time { return s.link.lastReceived.Load() }

// ReceivedBytes implements source.ByteCounter.
func (s *Stream) ReceivedBytes() uint64 { return s.link.bytes.Load() }

// Close implements source.Stream.
func (s *Stream) Close(ctx context.Context) error {
	s.closeOnce.Do(func() { close(s.link.closing) })
	s.interruptRead()
	select {
	case <-s.ended:
		if fault.As(s.err) != nil {
			_ = s.receiver.terminate()
			_ = s.link.conn.Close()
		}
		return nil
	case <-ctx.Done():
		_ = s.link.conn.Close()
		<-s.ended
		return fmt.Errorf("close stream: %w", context.Cause(ctx))
	}
}

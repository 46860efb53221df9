package stream

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/replconn"
)

// binlogStream implements database.Stream. Its goroutine runs a producer, which reads the binlog and hands over the
// batches. The monitor and the tenantWatch run on two more.
type binlogStream struct {
	batches <-chan source.Batch
	dump    *replconn.Dump // only for its counters
	monitor *monitor       // nil only in tests
	cancel  context.CancelFunc
	gate    *visibilityGate // only for its status; may be nil
	ended   chan struct{}   // closed when the goroutine has exited

	// Valid once ended is closed.
	err            error
	unsentPosition source.Position // what Finish returns; copied from the producer
}

var (
	_ database.Stream   = (*binlogStream)(nil)
	_ database.Finisher = (*binlogStream)(nil)
)

// startStream runs p and m until p fails or the stream is closed. cancel must end ctx.
func startStream(ctx context.Context, cancel context.CancelFunc, p *producer, m *monitor) *binlogStream {
	batches := make(chan source.Batch)
	s := &binlogStream{
		batches: batches,
		dump:    p.dump,
		monitor: m,
		cancel:  cancel,
		gate:    p.gate,
		ended:   make(chan struct{}),
	}

	p.batches = batches
	p.closing = ctx.Done()
	p.sentAt = time.Now()
	p.dump.Decoder.Flush = p.flush
	p.awaitVisible = func(b source.Batch) error { return p.gate.pass(ctx, b) }

	go func() {
		// The deferred calls run in reverse: cancel the other goroutines, wait for them, and only then report the end.
		defer close(s.ended)
		defer p.gate.close()
		var monitoring sync.WaitGroup
		defer monitoring.Wait()
		defer cancel()

		if m != nil {
			defer m.lease.endSpareSessions() // whatever ends the stream may have made them stale
			monitoring.Go(func() { m.run(ctx) })
		}
		if p.tenants != nil {
			monitoring.Go(func() { p.tenants.run(ctx) })
		}
		s.err = p.run(ctx)
		if ctx.Err() != nil { // the stream was closed, and any error of the producer is only a consequence
			s.err = errClosed
			s.unsentPosition = p.unsentPosition
		}
	}()
	return s
}

// Next implements database.Stream.
func (s *binlogStream) Next(ctx context.Context) (source.Batch, error) {
	select {
	case b := <-s.batches:
		return b, nil
	case <-s.ended:
		return source.Batch{}, s.err
	case <-ctx.Done():
		return source.Batch{}, context.Cause(ctx)
	}
}

// Confirm implements database.Stream. The server stores no position, so this affects only Retention.
func (s *binlogStream) Confirm(pos source.Position) {
	if s.monitor != nil {
		s.monitor.confirm(pos)
	}
}

// Finish ends the stream. It returns the position that the stream has reached without rows since its last batch, or "".
func (s *binlogStream) Finish(ctx context.Context) source.Position {
	if s.Close(ctx) != nil {
		return ""
	}
	return s.unsentPosition
}

// Close implements database.Stream. A dump can be ended only by closing its connection.
func (s *binlogStream) Close(ctx context.Context) error {
	s.cancel()
	select {
	case <-s.ended:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("close stream: %w", context.Cause(ctx))
	}
}

// Retention implements database.StreamStats.
func (s *binlogStream) Retention() database.Retention {
	if s.monitor == nil {
		return database.Retention{}
	}
	return s.monitor.retention.latest()
}

// LastReceived implements database.StreamStats.
func (s *binlogStream) LastReceived() time.Time { return s.dump.LastReceived() }

// ReceivedBytes implements database.StreamStats.
func (s *binlogStream) ReceivedBytes() uint64 { return s.dump.ReceivedBytes() }

// Waiting implements database.StreamStats.
func (s *binlogStream) Waiting() *database.Wait {
	if s.gate == nil {
		return nil
	}
	return s.gate.Waiting()
}

var errClosed = errors.New("stream closed")

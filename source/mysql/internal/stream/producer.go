package stream

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/replconn"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

// While no outbox table changes, the position is reported after idleInterval or idleBytes of binlog, so that the
// checkpoint keeps advancing (invariant I2 in internal/pipeline/doc.go).
// It is also reported when it leaves a file and when the stream ends, so that the server can purge a file
// that was read completely without invalidating the checkpoint.
const (
	idleInterval = 60 * time.Second
	idleBytes    = 16 << 20
	// hurriedInterval replaces idleInterval while something waits for the position.
	hurriedInterval = time.Second
)

// producer runs on the stream's goroutine. It reads a dump, and passes its rows and positions to the stream as batches.
type producer struct {
	client       *client.Client // to reopen the dump
	dump         *replconn.Dump
	clock        serverClock
	tenants      *tenantWatch // nil without patterns
	adding       bool         // tables are being added, after which the stream is reopened anyway
	idleInterval time.Duration
	awaited      func() bool // reports whether a worker waits for a checkpoint; may be nil
	batches      chan<- source.Batch
	closing      <-chan struct{}

	// The gate holds back a batch until other sessions can see its transactions.
	gate         *visibilityGate          // nil without OUTBOXD_WAIT_FOR_VISIBILITY
	awaitVisible func(source.Batch) error // gate.pass, until the stream is closed

	reached    atomic.Pointer[binlog.Coordinates] // the end of the binlog, when the dump was last there
	lastWriter atomic.Uint32                      // txn.Progress.Writer at that time

	sentCaughtUp bool      // CaughtUp of the last batch
	sentAt       time.Time // when the last position was sent
	sentBytes    uint64    // the decoder's byte count at that time

	// unsentPosition is a position that could not be sent, because the stream was closed. Every row before it was sent.
	unsentPosition source.Position
}

// run produces batches until an error occurs. The decoder buffers a transaction until its commit. If it is too large
// for that, the decoder asks for a rewind, and the transaction is read again on a new connection.
func (p *producer) run(ctx context.Context) error {
	for {
		err := p.consume(ctx)
		if !errors.Is(err, txn.ErrRewind) || ctx.Err() != nil {
			return err
		}

		openCtx, cancel := context.WithTimeout(ctx, client.ConnectTimeout)
		err = p.dump.Open(openCtx, p.client, p.dump.Decoder.Rewind().DumpRequest)
		cancel()
		if err != nil {
			return fmt.Errorf("reread a large transaction: %w", err)
		}
	}
}

// consume reads the current connection until an error occurs, and closes it.
func (p *producer) consume(ctx context.Context) error {
	closeConn := p.dump.CloseWith(ctx)
	defer closeConn()
	for {
		if err := p.decodeBuffered(); err != nil {
			return err
		}
		if reopen := p.followTenants(ctx); reopen {
			p.sendFinal()
			return database.ErrReopen
		}
		if err := p.sendProgress(); err != nil {
			if errors.Is(err, errClosed) {
				p.sendFinal()
			}
			return err
		}
		if err := p.dump.Fill(); err != nil {
			p.sendFinal()
			return err
		}
	}
}

// decodeBuffered decodes every complete packet in the buffer and sends the resulting batches.
func (p *producer) decodeBuffered() error {
	d := p.dump
	for packet := d.NextPacket(); packet != nil; packet = d.NextPacket() {
		serverEndedDump := d.IsLast(packet)
		if err := d.Handle(packet); err != nil {
			flushErr := p.flush() // rows committed before the error are still delivered
			if flushErr == nil && serverEndedDump {
				p.sendFinal()
			}
			return errors.Join(flushErr, err)
		}
		if d.Decoder.BatchDue() {
			if err := p.flush(); err != nil {
				return err
			}
		}
	}
	d.UpdateCaughtUp(p.clock.isCurrent)
	return p.flush()
}

// flush sends the batches that the decoder has completed, each once it is visible.
func (p *producer) flush() error {
	for {
		b, ok := p.dump.Decoder.NextBatch()
		if !ok {
			return nil
		}
		if err := p.awaitVisible(b); err != nil {
			return err
		}
		b.CaughtUp = p.dump.CaughtUp()
		if err := p.send(b); err != nil {
			return err
		}
	}
}

func (p *producer) send(b source.Batch) error {
	select {
	case p.batches <- b:
		p.sentCaughtUp = b.CaughtUp
		if b.Position != "" {
			p.sentAt = time.Now()
			p.sentBytes = p.dump.Decoder.Progress().Bytes
		}
		return nil
	case <-p.closing:
		return errClosed
	}
}

// sendProgress sends a batch without rows if the position has advanced far enough, or the end of the binlog was
// reached. It is called before each wait for the server, so it also runs the decoder's periodic work.
func (p *producer) sendProgress() error {
	dec := p.dump.Decoder
	now := time.Now()
	if err := dec.RunPeriodicChecks(now); err != nil {
		return err
	}
	if !dec.Idle() { // outbox rows are on their way, and will carry a position
		return nil
	}

	if p.dump.CaughtUp() {
		dec.CompleteColumns(now) // adds the tables' column lists to the position, if it lacks any
	}
	progress := dec.Progress()
	caughtUp := p.dump.CaughtUp() && !progress.InTransaction
	if caughtUp {
		p.reached.Store(new(progress.Read))
		p.lastWriter.Store(progress.Writer)
	}

	interval := p.idleInterval
	if p.adding || (p.awaited != nil && p.awaited()) {
		interval = min(interval, hurriedInterval)
	}
	overdue := progress.Bytes-p.sentBytes >= idleBytes || now.Sub(p.sentAt) >= interval
	if progress.Urgent || overdue {
		if pos, moved := dec.TakePosition(); moved {
			return p.sendPosition(source.Batch{Position: pos, CaughtUp: caughtUp, Urgent: progress.Urgent})
		}
	}
	if caughtUp && !p.sentCaughtUp {
		return p.send(source.Batch{CaughtUp: true})
	}
	return nil
}

// sendPosition sends a batch without rows. If the stream is closed first, the position is kept as unsentPosition.
func (p *producer) sendPosition(b source.Batch) error {
	err := p.send(b)
	if err != nil {
		p.unsentPosition = b.Position
	}
	return err
}

// sendFinal reports the position at which the connection ended, unless outbox rows are still outstanding.
func (p *producer) sendFinal() {
	if !p.dump.Decoder.Idle() {
		return
	}
	if pos, moved := p.dump.Decoder.TakePosition(); moved {
		_ = p.sendPosition(source.Batch{Position: pos}) // the connection's error ends the stream
	}
}

// followTenants compares the known tenants with the tables that the server has now, and reports whether the stream must
// be reopened for a change among them. It does so only at the end of the binlog and between transactions, because
// elsewhere the server's catalog may be ahead of the stream.
func (p *producer) followTenants(ctx context.Context) (reopen bool) {
	if p.tenants == nil || p.adding || !p.dump.CaughtUp() {
		return false
	}
	dec := p.dump.Decoder
	if !dec.Idle() || !dec.AtRest() {
		return false
	}
	p.tenants.compareWithCatalog(ctx, p.client.Catalog(), dec)
	return p.tenants.reopen.Load()
}

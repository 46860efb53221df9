package simulation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/selftest/simulation/history"
)

type server string

const (
	databaseServer server = "database"
	kafkaServer    server = "Kafka"
	storeServer    server = "store"
)

var servers = []server{databaseServer, kafkaServer, storeServer}

// operation is a kind of request to a server.
type operation struct {
	name   string
	server server
}

func (o operation) String() string { return o.name }

var (
	opLock       = operation{"lock", databaseServer}
	opHeartbeat  = operation{"heartbeat", databaseServer}
	opBegin      = operation{"first start", databaseServer}
	opOpenStream = operation{"open stream", databaseServer}
	opReadLog    = operation{"read log", databaseServer}
	opReadTable  = operation{"read table", databaseServer}
	opQuery      = operation{"query", databaseServer}
	opRestart    = operation{"replace slot", databaseServer}
	opDelete     = operation{"delete rows", databaseServer}
	opOpenSink   = operation{"open sink", kafkaServer}
	opPublish    = operation{"publish", kafkaServer}
	opProduce    = operation{"produce", kafkaServer}
	opPrepare    = operation{"write checkpoint", kafkaServer}
	opCommit     = operation{"commit", kafkaServer}
	opFetch      = operation{"fetch", kafkaServer}
	opLoad       = operation{"load", storeServer}
	opSave       = operation{"save", storeServer}

	operations = []operation{opLock, opHeartbeat, opBegin, opOpenStream, opReadLog, opReadTable, opQuery, opRestart, opDelete,
		opOpenSink, opPublish, opProduce, opPrepare, opCommit, opFetch, opLoad, opSave}
)

var (
	errKilled       = errors.New("the process was killed")
	errUnreachable  = errors.New("connection refused")
	errResponseLost = errors.New("connection reset")
)

// process is one execution of outboxd. Go cannot kill or suspend goroutines, so a crash or a freeze takes effect where
// the process next touches the world: after a crash nothing that it does has an effect, and during a freeze it waits.
type process struct {
	w             *world
	host          host
	number        int
	command, name string
	ctx           context.Context //nolint:containedctx // the lifetime of the process
	cancel        context.CancelFunc

	dead         bool
	frozenUntil  time.Time
	hasPublished bool                    // since it started or last gave way
	lent         bool                    // it has released the lease for a command, which is no cause of duplicates
	standby      bool                    // it has found the lock taken, perhaps by its own lost session, and has not loaded the checkpoint since
	checkpoints  []checkpoint.Checkpoint // see encodeCheckpoint
}

func (w *world) newProcess(command string, h host) *process {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := &process{w: w, host: h, number: len(w.processes) + 1, command: command}
	p.name = fmt.Sprintf("%s-%d", command, p.number)
	p.ctx, p.cancel = context.WithCancel(context.Background())
	w.processes = append(w.processes, p)
	w.note(p.name, "starts")
	if w.over {
		p.kill()
	}
	return p
}

// kill needs the lock, as do interrupt and frozen.
func (p *process) kill() {
	p.dead = true
	p.cancel()
}

// interrupt records a documented cause of duplicates. A recovery promises none after a crash.
func (p *process) interrupt(cause occurrence) {
	p.w.counts[cause]++
	if p.command == "recover" && cause != lateRejection && cause != producerStateLost {
		p.w.note(p.name, "** %s", cause)
		return
	}
	p.w.record(history.Event{Kind: history.Interrupt, Process: p.name, Detail: cause})
}

func (p *process) frozen() bool { return time.Now().Before(p.frozenUntil) }

func (p *process) dice(op operation) dice { return p.w.dice(op.name, p.number) }

// suffers reports whether a fault with the given rate strikes at op. It needs the lock.
func (p *process) suffers(d *dice, rate float64, op operation) bool {
	if op == p.w.Focus {
		rate = min(0.25, 30*rate)
	}
	return d.chance(rate) && !p.w.calm
}

// step is a point at which the process may crash or freeze. It returns when the process is running, or errKilled.
func (p *process) step(d *dice, when string, op operation) error {
	w := p.w
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case p.dead, p.frozen():
	case p.suffers(d, w.Crash, op):
		w.count(p.name, crashAt(when, op))
		p.interrupt(crash)
		if p.command != "run" {
			w.counts[occurrence("crash of "+p.command)]++
		}
		p.kill()
	case p.suffers(d, w.Freeze, op):
		p.freeze(d)
	}
	if p.awaitThaw(d); p.dead {
		return errKilled
	}
	return nil
}

// awaitThaw needs the lock, and releases it while it waits.
func (p *process) awaitThaw(d *dice) {
	for p.frozen() && !p.dead {
		wake := time.Until(p.frozenUntil) + d.between(0, time.Millisecond)
		p.w.mu.Unlock()
		sleep(p.ctx, wake)
		p.w.mu.Lock()
	}
}

// freeze never shortens a freeze. The goroutines that are asleep would not notice, so only part of the process would wake.
func (p *process) freeze(d *dice) {
	if until := time.Now().Add(d.between(time.Second, 30*time.Second)); until.After(p.frozenUntil) {
		p.frozenUntil = until
	}
	p.w.count(p.name, freeze)
	p.w.note(p.name, "wakes at %.6f", p.frozenUntil.Sub(p.w.start).Seconds())
}

// latency returns the time that a request or a response takes.
func (p *process) latency(d *dice, op operation) time.Duration {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	if left := p.w.outageLeft(p.host, op.server, time.Now()); left > 0 && left <= maxOutage && d.chance(0.05) {
		return left + d.between(0, time.Second) // the network keeps it until the outage ends, perhaps after a takeover
	}
	if p.suffers(d, p.w.Delay, op) {
		return d.between(100*time.Millisecond, pick(d, time.Second, 4*time.Second, 12*time.Second))
	}
	return d.between(100*time.Microsecond, 20*time.Millisecond)
}

// stagger delays a goroutine that starts at the same instant as another, so that the seed decides which is first.
func (p *process) stagger(ctx context.Context, op operation) {
	d := p.dice(op)
	sleep(ctx, d.between(time.Microsecond, time.Millisecond))
}

// fails reports whether a request or a response is lost. It needs the lock.
func (p *process) fails(d *dice, op operation) bool {
	return p.cannotReach(op.server) || p.suffers(d, p.w.Failure, op)
}

// cannotReach needs the lock.
func (p *process) cannotReach(s server) bool {
	return time.Now().Before(p.w.downUntil[s]) || p.w.outageLeft(p.host, s, time.Now()) > 0
}

// call sends a request. effect is the server's side and runs under the lock. The process may crash or freeze before
// and after it, and the request or the response may be slow or lost.
func (p *process) call(ctx context.Context, op operation, effect func() error) error {
	return p.callOrAbandon(ctx, op, effect, false)
}

// callOrAbandon is call. If survives is set, a request that the process gives up on may still arrive.
func (p *process) callOrAbandon(ctx context.Context, op operation, effect func() error, survives bool) (err error) {
	w, d := p.w, p.dice(op)
	if err := cmp.Or(p.step(&d, "before", op), context.Cause(ctx)); err != nil {
		return err
	}
	arrival := time.Now().Add(p.latency(&d, op))
	if !sleep(ctx, time.Until(arrival)) {
		if survives {
			time.AfterFunc(time.Until(arrival), func() {
				w.locked(func() {
					if effect() == nil {
						w.count(p.name, unknownOutcome(op, "applied late"))
					}
				})
			})
		}
		return context.Cause(ctx)
	}
	w.locked(func() {
		if p.fails(&d, op) {
			err = fmt.Errorf("%s: %w", op, errUnreachable)
			w.counts[unknownOutcome(op, "not applied")]++
		} else if err = effect(); err == nil && p.fails(&d, op) {
			err = fmt.Errorf("%s: %w", op, errResponseLost)
			w.counts[unknownOutcome(op, "applied")]++
		}
	})
	if survives && !sleep(ctx, p.latency(&d, op)) { // the delay of a read's response adds no new states
		return context.Cause(ctx)
	}
	return cmp.Or(p.step(&d, "after", op), err)
}

package simulation

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/selftest/simulation/history"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/transform"
)

const connectorName = "simulation"

// instance is a process that executes `outboxd run`.
type instance struct {
	*process
	engine *pipeline.Engine
	stop   func() // as SIGTERM does

	pausePending atomic.Bool
}

func (w *world) newRouter() *transform.Router {
	router, err := routing.NewRouter(w.config)
	if err != nil {
		panic(err)
	}
	return router
}

// engineConfig corresponds to app.EngineConfig.
func (p *process) engineConfig(store leasedStore) pipeline.Config {
	w := p.w
	db := p.newSource()
	c := pipeline.Config{
		Name: connectorName, Source: db, Positions: db, Store: store, OpenSink: p.openSink, Route: w.newRouter().Route,
		Mappings: func() map[string]evidence.Mapping { return map[string]evidence.Mapping{outbox.String(): {RowID: "id"}} },
		Counted:  tallyColumns,
		Start:    w.Start, OnReject: w.OnReject, HoldOnStop: w.Hold, DeadLetters: p.newDeadLetters(), MaxParkedEntries: w.config.ParkMax,
		BufferEvents: w.BufferEvents, BufferBytes: w.config.BufferBytes, CheckpointInterval: w.SaveInterval, CheckpointMaxEvents: w.MaxUnsaved,
		DrainTimeout: w.config.DrainTimeout, Log: zap.New(logCore{zapcore.InfoLevel, p}),
	}
	if w.ExactlyOnce {
		c.Transactions = &pipeline.Transactions{
			Interval: w.config.Transaction.Interval, Timeout: transactionTimeout, Records: p.encodeCheckpoint, Saved: func(checkpoint.Checkpoint) {},
		}
	}
	return c
}

// keepRunning restarts one replica whenever it ends, as a service manager does.
func (w *world) keepRunning(ctx context.Context, replica int) {
	d := w.dice("service manager", replica)
	for delay := time.Second; sleep(ctx, d.between(0, delay)); delay = pick(&d, 50*time.Millisecond, time.Second, 5*time.Second) {
		w.runInstance(replica)
	}
}

func (w *world) runInstance(replica int) {
	p, stop := w.newProcess("run", hostOf(replica)), make(chan struct{})
	cfg := p.engineConfig(newModelStore(p))
	cfg.RecycleBatches = true
	cfg.Inspect, cfg.CheckStandby, cfg.KeepWarm = p.inspect, p.checkStandby, p.keepWarm
	d := w.dice("broker watch", p.number)
	lag := d.between(0, 10*time.Second)
	cfg.SinkOutage = func(pipeline.Status) error { return p.sinkOutage(lag) }
	var workers sync.WaitGroup
	if w.PurgeWorker {
		cfg.AdoptTables = true
		feed := pipeline.NewFeed(&cfg, nil)
		workers.Go(func() { p.purgeDuringLeases(feed) })
	}
	in := &instance{process: p, engine: pipeline.New(cfg), stop: sync.OnceFunc(func() { close(stop) })}
	cfg.Source.(*modelSource).offer = in.engine.Offer
	w.locked(func() { w.instances[replica] = in })
	p.exit(in.engine.Run(p.ctx, stop))
	workers.Wait()
}

// inspect corresponds to that of app.Connector. After its success, a takeover fences without validating first.
func (p *process) inspect(ctx context.Context) (unchanged database.TableChanges, _ error) {
	p.stagger(ctx, opLoad)
	saved, err := newModelStore(p).Load(ctx)
	switch {
	case err != nil:
		return unchanged, err
	case saved.Intent(), saved.Position.Unfinished() != nil:
		return unchanged, errors.New("there is no position yet")
	}
	return unchanged, p.newSource().ValidatePosition(ctx, saved.Position)
}

// exit ends the process with the result of its command.
func (p *process) exit(err error) {
	w := p.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.dead {
		return
	}
	w.note(p.name, "exits: %v", err)
	switch {
	case p.command != "run":
	case err == nil:
		w.counts[cleanStop]++
	case fault.Is(err, fault.CodeDrainIncomplete):
		p.interrupt(incompleteDrain)
	case fault.Is(err, fault.CodeStartChoice): // the operator follows the advice
		if !w.store.exists || w.store.current.Intent() {
			w.db.dropSlot()
			w.record(history.Event{Kind: history.LogLoss, Detail: "the operator drops the slot of an interrupted first start"})
		}
	case fault.ExitCode(err) == fault.ExitPosition:
		p.reportLostPosition()
	case fault.ExitCode(err) != fault.ExitRefused:
		w.record(history.Event{Kind: history.Unexpected, Process: p.name, Detail: err})
	}
	p.kill()
}

// reportLostPosition needs the lock.
func (p *process) reportLostPosition() {
	p.w.lostStop = true
	p.w.record(history.Event{Kind: history.LostStop, Process: p.name})
}

// logCore adds a process's warnings and errors to the history, and that it lends the lease.
type logCore struct {
	zapcore.LevelEnabler
	p *process
}

func (c logCore) With([]zapcore.Field) zapcore.Core { return c }
func (c logCore) Sync() error                       { return nil }

func (c logCore) Check(e zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if !c.Enabled(e.Level) {
		return checked
	}
	return checked.AddCore(e, c)
}

func (c logCore) Write(e zapcore.Entry, fields []zapcore.Field) error {
	c.p.w.mu.Lock()
	defer c.p.w.mu.Unlock()
	lends := strings.HasPrefix(e.Message, "lending the lease")
	if c.p.dead || e.Level < zapcore.WarnLevel && !lends {
		return nil
	}
	if lends {
		c.p.lent = true
		c.p.w.counts[leaseLent]++
	}
	c.p.w.note(c.p.name, "logs: %s%v", e.Message, lazyText(func() (text string) {
		for _, f := range fields {
			if f.Type == zapcore.ErrorType {
				text += fmt.Sprintf(": %v", f.Interface)
			} else if f.Key == "id" || f.Key == "found" {
				text += ": " + f.String
			}
		}
		return strings.ReplaceAll(text, "\n", "; ")
	}))
	if strings.HasPrefix(e.Message, "giving up the lease") {
		c.p.noteGaveWay()
	}
	// The drain before a command, and that before a stop at a rejected event, report only in the log that they failed.
	if strings.HasPrefix(e.Message, "some events in flight were not acknowledged") || strings.HasPrefix(e.Message, "could not save the position of the rejected event") {
		c.p.interrupt(incompleteDrain)
	}
	return nil
}

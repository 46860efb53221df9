package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/selftest/simulation/history"
	"github.com/outboxd/outboxd/source/database"
)

// patience is how long the connector may take to catch up after the faults have ended.
const patience = 10 * time.Minute

// world is one history in progress: the servers, the processes and what has happened so far.
type world struct {
	scenario
	environment
	seed  uint64
	start time.Time

	// mu guards everything below, and the state of every process and connection. It is never held while time passes.
	mu           sync.Mutex
	db           fakeDatabase
	kafka        cluster
	store        storedCheckpoint
	downUntil    map[server]time.Time
	outages      []outage // of Kafka
	signals      map[*lockSession]database.Signal
	calm         bool // the faults have ended
	largestBatch int
	over         bool
	processes    []*process
	instances    []*instance // the latest process of each replica
	lostStop     bool        // an instance has reported an unusable position, and the operator has not reacted yet
	history      history.History
	counts       counts
}

// environment is what all histories of a test share.
type environment struct {
	config  *config.Config // supplies the mapping from rows to records
	tempDir string
}

func newWorld(env environment, seed uint64) *world {
	w := &world{scenario: newScenario(seed), environment: env, seed: seed, start: time.Now(), downUntil: map[server]time.Time{}, counts: counts{}}
	w.signals = map[*lockSession]database.Signal{}
	w.db.changed = make(chan struct{})
	w.kafka = cluster{topicMissing: w.MissingTopic, delivered: map[string]bool{}}
	w.history = history.History{ExactlyOnce: w.ExactlyOnce, Events: make([]history.Event, 0, 512)}
	return w
}

// run plays the history: writers, instances, incidents and an operator, and then a calm period in which to catch up.
func (w *world) run() {
	w.insertExistingRows()
	ctx, cancel := context.WithCancel(context.Background())
	var faulty, lasting sync.WaitGroup
	w.instances = make([]*instance, w.Instances)
	for i := range w.Instances {
		lasting.Go(func() { w.keepRunning(ctx, i) })
	}
	lasting.Go(func() { w.operate(ctx) })
	for i := range writers {
		faulty.Go(func() { w.write(i) })
	}
	for i, incident := range w.Incidents {
		faulty.Go(func() {
			d := w.dice("incident", i)
			time.Sleep(d.between(0, faultyTime))
			w.strike(incident, &d)
		})
	}
	time.Sleep(faultyTime)
	faulty.Wait()
	w.locked(func() {
		w.calm = true
		w.record(history.Event{Kind: history.FaultsEnded})
	})

	for waited := time.Second; waited < patience && !w.caughtUp(); waited += time.Second {
		w.watchProgress()
		time.Sleep(time.Second)
		if waited%time.Minute == 0 { // even an idle server's log grows
			w.locked(func() { w.db.commit(nil) })
		}
	}
	w.purgeCommand()

	cancel()
	w.locked(func() {
		w.over = true
		for _, p := range w.processes {
			p.kill()
		}
	})
	lasting.Wait()
	time.Sleep(time.Hour) // late requests arrive, and the goroutines of killed processes end

	// The bound of docs/guarantees.md: both limits, rounded up to a batch and to whole transactions.
	w.locked(func() { w.history.MaxDuplicates = w.MaxUnsaved + max(w.BufferEvents, w.largestBatch) + maxTxRows })
}

// caughtUp records, and reports, that the connector has nothing left to do.
func (w *world) caughtUp() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.store.current
	at, err := w.db.validate(c.Position)
	if err != nil || at.snapshot != nil || at.lsn < w.db.lastRowLSN || len(c.Parked) > 0 || w.db.holder == nil || w.db.holder.p.command != "run" {
		return false
	}
	w.record(history.Event{Kind: history.CaughtUp})
	return true
}

// dice returns choices that depend only on the seed, the time and the arguments. Goroutines that shared a generator
// would get results that depend on how Go schedules them.
func (w *world) dice(purpose string, n int) dice {
	h := w.seed*0x9e3779b97f4a7c15 + uint64(n)
	for i := range len(purpose) {
		h = (h ^ uint64(purpose[i])) * 0x100000001b3
	}
	return dice{*rand.NewPCG(h, uint64(w.now())*0x9e3779b97f4a7c15)}
}

func (w *world) now() time.Duration { return time.Since(w.start) }

func (w *world) locked(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

// record appends to the history. Like note and count, it needs the lock.
func (w *world) record(e history.Event) {
	e.At = w.now()
	w.history.Events = append(w.history.Events, e)
}

func (w *world) note(process, format string, args ...any) {
	if !w.over {
		w.record(history.Event{Kind: history.Note, Process: process, Detail: lazyText(func() string { return fmt.Sprintf(format, args...) })})
	}
}

// count notes that a fault or a feature has occurred.
func (w *world) count(process string, what occurrence) {
	w.counts[what]++
	w.note(process, "** %s", what)
}

type lazyText func() string

func (f lazyText) String() string { return f() }

// sleep reports whether d passed before ctx ended.
func sleep(ctx context.Context, d time.Duration) bool { return retry.Sleep(ctx, d) == nil }

package simulation

import (
	"context"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/selftest/simulation/history"
)

// incident is a fault or an action that comes from outside the processes.
type incident = occurrence

const (
	databaseRestart incident = "database restart"
	kafkaOutage     incident = "Kafka outage"
	holderCutOff    incident = "holder cut off from Kafka"
	hostCutOff      incident = "any host cut off from Kafka"
	storeOutage     incident = "store outage"
	leaseTerminated incident = "lease session terminated"
	leaseCut        incident = "lease connection cut"
	splitBrain      incident = "lock freed without the holder's knowledge"
	holderFrozen    incident = "holder frozen"
	slotDropped     incident = "slot dropped"
	slotAdvanced    incident = "slot advanced"
	stopRequested   incident = "stop requested"
	pauseRequested  incident = "pause requested"
	purgeRequested  incident = "purge command"
	// recoverRequested is a recovery with a valid position, as after a loss in Kafka. It is not among the incidents, because
	// it should meet each of them.
	recoverRequested incident = "recover beside running instances"
)

var incidents = []incident{databaseRestart, kafkaOutage, holderCutOff, hostCutOff, storeOutage, leaseTerminated, leaseCut, splitBrain, holderFrozen,
	slotDropped, slotAdvanced, stopRequested, pauseRequested, purgeRequested}

func (w *world) strike(what incident, d *dice) {
	w.mu.Lock()
	action, happened := w.prepare(what, d)
	if happened {
		w.count("", what)
	}
	w.mu.Unlock()
	if action != nil {
		action()
	}
}

// prepare applies an incident if the world's state allows it. It needs the lock, and returns the part that takes time.
func (w *world) prepare(what incident, d *dice) (action func(), happened bool) {
	db, until := &w.db, time.Now().Add(d.between(time.Second, 25*time.Second))
	started := w.store.exists && !w.store.current.Intent()
	var active *instance
	if i := slices.IndexFunc(w.instances, func(in *instance) bool { return in != nil && db.holder.holds() && db.holder.p == in.process }); i >= 0 {
		active = w.instances[i]
	}
	switch {
	case what == databaseRestart:
		w.downUntil[databaseServer] = until
		if db.disconnectReader(); db.holder != nil {
			db.holder.terminate()
		}
	case what == kafkaOutage:
		w.beginOutage(everyHost, d)
	case what == hostCutOff:
		w.beginOutage(hostOf(d.below(w.Instances)), d)
	case what == storeOutage:
		w.downUntil[storeServer] = until
	case what == purgeRequested:
		action = w.purgeCommand
	case what == recoverRequested:
		action = func() { w.recoverCommand(recoverRequested) }
	case what == slotDropped && started:
		db.dropSlot()
		w.record(history.Event{Kind: history.LogLoss})
	case what == slotAdvanced && started && db.slot != nil && db.lastHolder.command != "recover": // Postgres refuses it while the slot is in use
		db.disconnectReader()
		db.slot.confirmed += d.below(len(db.log) - db.slot.confirmed + 1)
		w.record(history.Event{Kind: history.LogLoss})
	case what == leaseTerminated && db.holder.holds():
		db.holder.terminate()
	case what == leaseCut && db.holder.holds():
		db.holder.cut = true
	case active == nil:
		return nil, false
	case what == splitBrain && w.ExactlyOnce && started: // only exactly-once delivery promises to survive it
		db.holder = nil
		w.record(history.Event{Kind: history.SplitBrain})
	case what == holderCutOff:
		w.beginOutage(active.host, d)
	case what == holderFrozen:
		active.freeze(d)
	case what == stopRequested:
		action = active.stop
	case what == pauseRequested:
		active.pausePending.Store(true)
		action = func() {
			active.submit(paused, "", func(ctx context.Context) error { return active.engine.Pause(ctx, "operator", "") })
		}
	default:
		return nil, false
	}
	return action, true
}

package main

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// delivered returns an outbox whose rows are delivered: the shared one, unless its connector has been rewound.
func (r *featureRun) delivered(b *testing.B) *delivery {
	b.Helper()
	if r.first.instance.Running() {
		return r.first
	}
	return r.newDelivered(b)
}

func (r *featureRun) verifyID(b *testing.B) {
	b.Helper()
	id := strconv.Itoa(r.shared.number(b, "SELECT min(id) FROM outbox WHERE id > %d", r.n/2))
	r.record(b, verifyID, timeCommand(b, r.first.run, "delivered", "verify", "--from-id", id, "--to-id", id))
}

func (r *featureRun) verifyAll(b *testing.B) {
	b.Helper()
	d := r.delivered(b)
	s := timeCommand(b, d.run, fmt.Sprintf(`"matched": %d,`, d.n), "verify", "--json")
	s.Events, s.Floor = d.n, d.timeReading(b)
	r.record(b, verifyAll, s)
}

func (r *featureRun) replayAggregate(b *testing.B) {
	b.Helper()
	r.record(b, replayAggregate, r.first.replay(b, "aggregate_id = 'order-1'", "--aggregate", "order-1"))
}

func (r *featureRun) replayAll(b *testing.B) {
	b.Helper()
	s := r.first.replay(b, allRows, "--since", "1d")
	s.Events = r.n
	r.record(b, replayAll, s)
}

// replay sends the rows that the flags select, which are those that match where, to a new topic.
func (d *delivery) replay(b *testing.B, where string, flags ...string) Sample {
	b.Helper()
	topic := harness.Unique("replayed-")
	harness.CreateTopics(b, orderPartitions, topic)
	s := timeCommand(b, d.run, "", append([]string{"replay", "--yes", "--to-topic", topic}, flags...)...)
	if !s.Over {
		d.requireRecords(b, topic, where, inOrder)
	}
	return s
}

// shortCommands times the commands whose work does not follow the number of events, or hardly.
func (r *featureRun) shortCommands(b *testing.B) {
	b.Helper()
	run := r.first.run
	name := run.Env["OUTBOXD_NAME"]
	r.record(b, checkCommand, timeCommand(b, run, "", "check"))
	r.record(b, statusCommand, timeCommand(b, run, name+" is active", "status"))
	r.record(b, listCommand, timeCommand(b, run, name, "list"))
	r.record(b, checkpointShow, timeCommand(b, run, name, "checkpoint", "show"))
	r.record(b, pauseCommand, timeCommand(b, run, "paused", "pause", "--yes"))
	r.record(b, resumeCommand, timeCommand(b, run, "", "resume", "--yes"))
	r.first.instance.WaitActive(b)
}

// setup times the first checkpoint of a connector that leaves all rows out, and then its removal.
func (r *featureRun) setup(b *testing.B) {
	b.Helper()
	run := r.shared.another(b, nil).run
	r.record(b, setupCommand, timeCommand(b, run, "checkpoint", "setup", "--start", "now", "--yes"))
	r.record(b, teardownCommand, timeCommand(b, run, "checkpoint", "teardown", "--yes"))
}

// recover loses the log of the last tenth of the rows. Its rate counts all rows, because it compares them all.
func (r *featureRun) recover(b *testing.B) {
	b.Helper()
	r.first.stop(b)
	o, gap := r.newUsualOrders(r.owner), r.n/10
	o.enter(b)
	o.commit(b, r.n-gap)
	d := o.deliver(r.owner)
	o.commit(b, gap)
	o.db.LosePosition(b)
	s := timeCommand(b, d.run, "", "recover", "--yes")
	if !s.Over {
		o.requireRecords(b, d.topic(), allRows, inOrder)
		r.recovered = d
	}
	s.Events = r.n
	r.record(b, recoverCommand, s)
}

package main

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// wrongHeaders makes the router reject every row.
var wrongHeaders = outboxd{"OUTBOXD_COLUMN_HEADERS": "event_type"}

// useDeadLetters makes the connector park rejected events in a new topic, whose name it returns.
func (d *delivery) useDeadLetters(b *testing.B) string {
	b.Helper()
	deadLetters := d.prefix + "dead-letters"
	harness.DeleteTopicsLater(b, deadLetters)
	harness.CreateTopic(b, deadLetters, 1, map[string]string{"retention.ms": "-1"})
	d.run = d.with(outboxd{"OUTBOXD_ON_REJECT": "dead-letter", "OUTBOXD_DEAD_LETTER_TOPIC": deadLetters})
	return deadLetters
}

// park times a new instance until it has parked every row. The instance keeps running.
func (d *delivery) park(b *testing.B, settings outboxd) (s Sample) {
	b.Helper()
	topic := newProgress(b, d.useDeadLetters(b), 1)
	defer topic.client.Close()
	d.instance, s = timeProcess(b, d.with(settings), func(p *harness.Process) bool {
		return topic.added(b, 1) >= d.n && reaches(p, "outboxd_parked_events", d.n)
	})
	s.Events = d.n
	return s
}

// release times "parked release --all". Its CPU time is that of the instance and the command, and its memory the
// instance's.
func (d *delivery) release(b *testing.B) Sample {
	b.Helper()
	c := d.run
	c.Args = []string{"parked", "release", "--all", "--yes"}
	before, began := d.instance.CPU(), time.Now()
	command := harness.Start(b, c)
	s := watch(b, d.instance, began, func() bool { return !command.Running() })
	s.Events = d.n
	if s.Over {
		command.Kill()
		return s
	}
	if code := command.Wait(b); code != 0 {
		b.Fatalf("parked release: exit code %d\n%.2000s", code, command.Stdout())
	}
	s.CPU += (command.CPU() - before).Seconds()
	d.stop(b)
	d.requireRecords(b, d.topic(), allRows, inOrder)
	return s
}

func (r *featureRun) parkTopic(b *testing.B) {
	b.Helper()
	r.first.stop(b)
	parked, released := r.shared.parkAsOneEntry(b)
	r.record(b, parkingTopic, parked)
	if !parked.Over {
		r.record(b, releasingTopic, released)
	}
}

// parkAsOneEntry parks all events because their topic is missing, and releases them.
func (o *orders) parkAsOneEntry(b *testing.B) (parked, released Sample) {
	b.Helper()
	d := o.rewind(b, outboxd{"OUTBOXD_REJECT_AFTER": "1ms"})
	parked = d.park(b, nil)
	if !parked.Over {
		harness.CreateTopics(b, orderPartitions, d.topic())
		released = d.release(b)
	}
	return parked, released
}

// parkAggregates parks a twentieth of the input's size as an entry each, because a wrong column is set for the headers.
// An instance without that setting then releases them.
func (r *featureRun) parkAggregates(b *testing.B) {
	b.Helper()
	r.first.stop(b)
	n := r.n / 20
	o := r.newFilled(b, n, n)
	_, floor := o.parkAsOneEntry(b)

	d := o.rewind(b, outboxd{"OUTBOXD_PARK_MAX": "1000000"})
	harness.CreateTopics(b, orderPartitions, d.topic())
	s := d.park(b, wrongHeaders)
	r.record(b, parkingAggregates, s)
	if s.Over {
		return
	}
	d.stop(b)
	d.start(b, nil)
	if entries, _ := d.instance.Metric("outboxd_parked_aggregates"); int(entries) != n {
		b.Fatalf("%v entries are parked, want %d", entries, n)
	}
	entry := d.topic() + "/order-1"
	r.record(b, parkedList, timeCommand(b, d.run, entry, "parked", "list"))
	r.record(b, parkedShow, timeCommand(b, d.run, "rejected", "parked", "show", entry))
	s = d.release(b)
	s.Floor = floor.Elapsed
	r.record(b, releasingMany, s)
}

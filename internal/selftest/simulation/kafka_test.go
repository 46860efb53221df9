package simulation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/deadletter"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/selftest/simulation/history"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const (
	deadLetterTopic    = "dead-letters"
	lateTopic          = "outbox.event.user" // does not exist at first in some scenarios
	transactionTimeout = 15 * time.Second
)

var errFenced = errors.New("the producer is fenced")

// cluster is the state of Kafka.
type cluster struct {
	epoch        int          // of the transactional id
	open         *transaction // nil if there is none
	letters      []*record    // the dead-letter topic, by offset
	delivered    map[string]bool
	topicMissing bool
	fixedThrough int // rows up to this id are no longer rejected
	newestSink   *modelSink
}

type record struct {
	kafkaconn.Record        // only of a dead letter
	entry            string // that a dead letter belongs to
	event            history.Event
	visible          bool
	txn              *transaction
}

type transaction struct {
	records    []*record
	checkpoint *checkpoint.Checkpoint
}

func header(m *sink.Message, name string) string {
	for _, h := range m.Headers {
		if h.Name == name {
			return string(h.Value)
		}
	}
	return ""
}

// The methods of world below need the lock.

// defectOf returns why m would be rejected now, or "".
func (w *world) defectOf(m *sink.Message) defect {
	if r := w.db.row(m.ID); r != nil && r.id > w.kafka.fixedThrough && m.Topic != deadLetterTopic {
		return r.defect
	}
	return ""
}

func (w *world) lacksTopic(topic string) bool { return w.kafka.topicMissing && topic == lateTopic }

// reject returns the refusal of m. With the policy to skip, that allows the event to stay unpublished.
func (w *world) reject(m *sink.Message, refusal sink.Refusal) *sink.Refusal {
	if w.OnReject == parking.Skip && !refusal.Early {
		w.excuse(w.db.row(m.ID), "it was rejected, and the policy is to skip")
	}
	refusal.Message = m
	return &refusal
}

// append writes m to its partition, and returns the offset after a dead letter.
func (w *world) append(m *sink.Message, e history.Event, txn *transaction) int64 {
	r := &record{event: e, txn: txn}
	r.event.Kind, r.event.ID, r.event.Topic, r.event.Key, r.event.Value = history.Record, header(m, "id"), m.Topic, string(m.Key), string(m.Value)
	if m.Topic == deadLetterTopic {
		r.Record = kafkaconn.Record{Topic: m.Topic, Offset: int64(len(w.kafka.letters)), Key: bytes.Clone(m.Key), Value: bytes.Clone(m.Value)}
		for _, h := range m.Headers {
			r.Headers = append(r.Headers, kafkaconn.Header{Name: h.Name, Value: bytes.Clone(h.Value)})
		}
		r.entry = header(m, "outboxd-dl-entry")
		r.event.Kind, r.event.ID, r.event.Topic = history.Letter, header(m, "outboxd-dl-id"), ""
		r.event.Detail = lazyText(func() string { return fmt.Sprintf("at %d in %s", r.Offset, r.entry) })
		w.kafka.letters = append(w.kafka.letters, r)
	}
	if txn == nil {
		w.reveal(r)
	} else {
		txn.records = append(txn.records, r)
	}
	return int64(len(w.kafka.letters))
}

// reveal makes r visible to consumers.
func (w *world) reveal(r *record) {
	r.visible = true
	w.record(r.event)
	if r.event.Kind == history.Letter {
		w.counts[parked]++
		return
	}
	if w.kafka.delivered[r.event.ID] {
		w.counts[duplicate]++
	}
	w.kafka.delivered[r.event.ID] = true
}

// fence aborts the open transaction and starts a new epoch.
func (w *world) fence() {
	if w.kafka.open != nil {
		w.count("", transactionAborted)
	}
	w.kafka.open = nil
	w.kafka.epoch++
}

// transaction returns the open transaction of a producer, which it begins if necessary.
func (w *world) transaction(epoch int) (*transaction, error) {
	if epoch != w.kafka.epoch {
		w.counts[fenced]++
		return nil, errFenced
	}
	if w.kafka.open == nil {
		txn := &transaction{}
		w.kafka.open = txn
		time.AfterFunc(transactionTimeout, func() {
			w.locked(func() {
				if w.kafka.open == txn {
					w.fence()
				}
			})
		})
	}
	return w.kafka.open, nil
}

func (w *world) commitTransaction(p *process, epoch int) error {
	txn, err := w.transaction(epoch)
	if err != nil {
		return err
	}
	for _, r := range txn.records {
		w.reveal(r)
	}
	w.kafka.open = nil
	w.save(p, *txn.checkpoint)
	return nil
}

// newDeadLetters returns the real dead-letter log on a modelled consumer.
func (p *process) newDeadLetters() *deadletter.Log {
	return deadletter.New(deadletter.Config{Conn: consumer{p}, Topic: deadLetterTopic, Name: connectorName, MaxBytes: 1 << 20})
}

// consumer reads the committed records of the dead-letter topic.
type consumer struct{ p *process }

func (c consumer) Extents(ctx context.Context, _ []string, _ time.Time) ([]kafkaconn.Extent, []string, error) {
	k, e := &c.p.w.kafka, kafkaconn.Extent{Topic: deadLetterTopic}
	err := c.p.call(ctx, opFetch, func() error {
		for e.End = int64(len(k.letters)); e.Stable < e.End && (k.open == nil || k.letters[e.Stable].txn != k.open); {
			e.Stable++
		}
		return nil
	})
	return []kafkaconn.Extent{e}, nil, err
}

func (c consumer) ReadRetained(ctx context.Context, extents []kafkaconn.Extent, visit func(*kafkaconn.Record) error, _ func(kafkaconn.Extent)) error {
	var records []kafkaconn.Record
	err := c.p.call(ctx, opFetch, func() error {
		e := extents[0]
		for offset := e.Stable - e.Records(); offset < e.Stable; offset++ {
			if r := c.p.w.kafka.letters[offset]; r.visible {
				records = append(records, r.Record)
			}
		}
		return nil
	})
	for i := 0; i < len(records) && err == nil; i++ {
		err = visit(&records[i])
	}
	return err
}

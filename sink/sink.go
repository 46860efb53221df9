// Package sink is the contract between the engine and the destination of events. Package sinktest has the tests that an
// implementation must pass.
//
// Only [Sink] is required. The other interfaces are optional, and the engine uses those that it finds.
//
// A message is rejected if no retry can publish it, as when it is too large. The error for that is a [Refusal].
//
// Comments cite the engine's invariants by their numbers in docs/development/architecture.md, such as (I4).
package sink

import (
	"context"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// Sink publishes messages. Its methods are called from one goroutine at a time, except as noted for Close.
type Sink interface {
	// Guard installs a check to make immediately before each send. While may returns false, the sink sends nothing:
	// published messages wait until it returns true or Guard is called again. The engine passes a check of its lease,
	// so that an instance that is no longer the active one sends nothing (I9). Acknowledgements of messages already
	// sent still count. Guard is called before the first Publish. A sink that sends only within Publish can ignore may,
	// because the caller has just checked it.
	Guard(may func() bool)
	// Publish takes ownership of the batch and calls done exactly once, from any goroutine: with nil when every
	// message is durable, or with an error. The sink retries temporary failures itself, preserves order per topic and
	// key, and may block while its buffer is full. It may call done before Publish returns, but not while holding a
	// lock that done could need.
	//
	// After done has been called with an error, every later batch fails too; the engine closes the sink and opens a new
	// one (I4). Messages after a failed one may still have become durable.
	Publish(ctx context.Context, batch []Message, done func(error))
	// Close shuts the sink down. When it returns, done has been called for every batch and nothing more is sent.
	// It may be called while Publish is blocked, and makes that call return.
	Close(ctx context.Context) error
}

// Message is one event to publish.
type Message struct {
	Topic  string
	Pinned bool // send to Partition instead of partitioning by key
	// DefaultTimestamp means that outboxd chose Timestamp, as opposed to a column. The Kafka sink replaces such a
	// timestamp if it would make retention delete the record early.
	DefaultTimestamp bool
	Partition        int32
	Key              []byte // nil for no key
	Value            []byte // nil for a tombstone
	Headers          []Header
	Timestamp        time.Time // if zero, the sink uses the current time
	Table            string    // schema.table, for metrics and diagnostics
	ID               []byte    // event id, for diagnostics
	// TopicFix is the setting that would make an invalid Topic valid, if the router knows one. It is usually nil.
	TopicFix *fault.Advice

	// Behind is the offset after this message in its partition.
	// A sink that knows it sets it on Pinned messages before calling done(nil).
	Behind int64
}

// Size returns the uncompressed bytes of key, value and headers, which OUTBOXD_KAFKA_MAX_MESSAGE_BYTES limits.
func (m *Message) Size() int {
	n := len(m.Key) + len(m.Value)
	for i := range m.Headers {
		n += len(m.Headers[i].Name) + len(m.Headers[i].Value)
	}
	return n
}

// Header is one record header. A nil Value is a null header.
type Header struct {
	Name  string
	Value []byte
}

// Refusal is the error for a rejected message. Its text contains no payload.
type Refusal struct {
	Message   *Message // the rejected message; from a router, only the fields known so far; may be nil
	ID        []byte   // event id, if Message is nil
	TopicWide bool     // every message for this topic would be rejected
	GoesOn    bool     // the sink remains usable; see Isolator
	Early     bool     // the cause may still clear, and other messages need not wait for that; see TopicChecker
	Reason    string   // short and stable, used as a metric label: too_large, bad_topic, null_key, …
	Detail    string   // specifics such as sizes, limits and names
	Fix       string   // what the operator can do, in plain sentences

	// Due is when the message can be published. It is set only with ReasonNotDue.
	Due time.Time
	// Advice follows Fix. It is for a fix with several steps, or with commands to paste.
	Advice fault.Advice
}

// FullAdvice returns Fix and Advice together. Either may be empty, so a reader calls this.
func (r *Refusal) FullAdvice() fault.Advice { return fault.Join(fault.Text(r.Fix), r.Advice) }

func (r *Refusal) Error() string { return fmt.Sprintf("%s: %s", r.Reason, r.Detail) }

// The values of Refusal.Reason that affect how an event is parked or released.
const (
	ReasonUnknownTopic  = "unknown_topic"  // the topic does not exist
	ReasonBadTopic      = "bad_topic"      // no topic for events can have this name
	ReasonBadTimestamp  = "bad_timestamp"  // the topic does not accept the timestamp, or would delete the record at once
	ReasonBadPartition  = "bad_partition"  // the topic has no such partition
	ReasonInvalidRecord = "invalid_record" // the topic does not accept the record, as if it lacks a required key
	ReasonNotDue        = "not_due"        // the application has delayed the event
)

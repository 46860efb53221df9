package sink

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// Validator is an optional interface of a Sink that can foresee some rejections.
type Validator interface {
	// Judge returns a Refusal if m is certain to be rejected, and otherwise nil. The engine asks before it sends m
	// (I5). Judge is cheap, does no I/O, and is called from the publishing goroutine.
	Judge(m *Message) *Refusal
}

// Isolator is an optional interface of a Validator, for the messages whose fate only the broker can decide.
//
// A rejection after Publish makes the sink unusable, and later messages may have been written already. An Isolator
// sends a doubtful message alone, so that a rejection affects no other message and the sink can survive it.
type Isolator interface {
	// Isolate reports whether m is doubtful, and should therefore be sent with Try. It is called directly after Judge.
	Isolate(m *Message) bool
	// Try is like Publish for a single message. The caller has nothing else in flight and publishes nothing until done
	// is called. If the sink has survived a rejection, it sets Refusal.GoesOn, and continues as if it had never
	// received the message.
	Try(ctx context.Context, one []Message, done func(error))
}

// RetentionChecker is an optional interface of a Sink whose destination deletes messages by their timestamps.
type RetentionChecker interface {
	// CheckRetention returns an error that wraps a Refusal if m could be deleted before it is consumed. The engine asks
	// about the events that it publishes late: those of a snapshot, a recovery or a release. The call may wait for the
	// brokers, but is usually cheap. It is made from the publishing goroutine.
	CheckRetention(ctx context.Context, m *Message) error
}

// BlockerReporter is an optional interface of a Sink.
type BlockerReporter interface {
	// Waiting returns what is blocking the messages in flight and how an operator can fix it, as soon as that is known.
	// Both are empty if there is nothing to act on. They appear verbatim in the status and must contain no payload.
	// Waiting may be called from any goroutine and does not block.
	Waiting() (what string, fix fault.Advice)
}

// OldestInFlightReporter is an optional interface of a Sink.
type OldestInFlightReporter interface {
	// Oldest returns the message that has been in flight longest, or false if there is none.
	// It may be called from any goroutine and does not block.
	Oldest() (Unanswered, bool)
}

// Unanswered describes a message that has not been acknowledged.
type Unanswered struct {
	Topic     string
	Partition int32 // -1 if not known yet
	ID        string
	Since     time.Time // when it was first sent, or passed to Publish if it has not been sent
	Tries     int       // failed attempts
	Err       string    // error of the last attempt, if any
}

// TopicChecker is an optional interface of a Sink. After the engine has parked the events of a missing topic, it polls
// Found to learn when it can publish them.
type TopicChecker interface {
	// Found reports whether the topic exists now. It may query the brokers, may create the topic if that is allowed,
	// and may be called from any goroutine.
	//
	// The error may be a Refusal. If its field Early is set, the cause may still clear. Otherwise the rejection is
	// final, and the caller should stop polling.
	Found(ctx context.Context, topic string) (bool, error)
}

// Committer is an optional interface of a Sink that publishes in transactions, so that consumers see only committed
// messages. Opening such a sink ends any transaction that a predecessor with the same name left open, and fences that
// predecessor.
type Committer interface {
	// Commit waits until every published batch is durable and its done has been called. It then calls records for
	// additional messages and commits them with everything published since the last Commit. Publish may run
	// concurrently, but accepts nothing until Commit returns. After an error, the outcome of the transaction is unknown
	// and the sink is unusable.
	Commit(ctx context.Context, records func() []Message) error
}

// Copier is an optional interface of a Sink that sometimes buffers copies of messages, so that the caller can reuse
// their memory before they are acknowledged.
type Copier interface {
	// Copies reports whether the sink would like to copy batch. If so, the caller's next call is PublishCopy.
	Copies(batch []Message) bool
	// PublishCopy is like Publish, but tries to copy batch. If released is true, the caller may reuse batch and its
	// bytes at once. If it is false, the sink still uses them, as after Publish.
	//
	// A Refusal cannot point into memory that was reused, so done receives a slice from the sink, called reported. If
	// batch[i] was rejected, Refusal.Message is &reported[i], and the other elements may be zero. If err is not a
	// Refusal, reported may be nil.
	PublishCopy(ctx context.Context, batch []Message, done func(reported []Message, err error)) (released bool)
}

package producer

import (
	"errors"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/sink"
)

// action is how the producer reacts to the result of a batch.
type action int

const (
	retryUnknown      action = iota // unrecognized error code: warn and resend
	acknowledge                     // the batch is durable
	retrySame                       // resend to the same broker
	retryNewLeader                  // look up the leader and resend
	retryNewID                      // resend with a new producer ID
	replaceTimestamps               // resend with other default timestamps if that can help, and otherwise reject
	rejectNow                       // isolate the offending record and reject it
	rejectLater                     // the same, if the error persists for RejectAfter
	failProducer                    // no batch can succeed
)

// errTransactionAbortable is TRANSACTION_ABORTABLE (KIP-890), which sarama does not define.
const errTransactionAbortable sarama.KError = 120

// classify returns the action for the result of a batch, which is nil if the broker accepted it.
func classify(err error) action {
	if err == nil {
		return acknowledge
	}
	code, responded := errors.AsType[sarama.KError](err)
	if !responded {
		if errors.As(err, new(sarama.PacketEncodingError)) {
			return failProducer
		}
		return retryNewLeader // a connection error
	}
	switch code {
	case sarama.ErrDuplicateSequenceNumber: // an earlier attempt succeeded
		return acknowledge
	case sarama.ErrRequestTimedOut, sarama.ErrNotEnoughReplicas, sarama.ErrNotEnoughReplicasAfterAppend,
		sarama.ErrThrottlingQuotaExceeded, sarama.ErrInvalidMessage, sarama.ErrUnknown:
		return retrySame
	case sarama.ErrNotLeaderForPartition, sarama.ErrLeaderNotAvailable, sarama.ErrFencedLeaderEpoch,
		sarama.ErrUnknownLeaderEpoch, sarama.ErrReplicaNotAvailable, sarama.ErrBrokerNotAvailable,
		sarama.ErrNetworkException, sarama.ErrKafkaStorageError, sarama.ErrUnknownTopicOrPartition,
		sarama.ErrOffsetNotAvailable:
		return retryNewLeader
	case sarama.ErrOutOfOrderSequenceNumber, sarama.ErrUnknownProducerID, sarama.ErrInvalidProducerEpoch,
		sarama.ErrInvalidProducerIDMapping, sarama.ErrProducerFenced, sarama.ErrInvalidTxnState,
		errTransactionAbortable:
		return retryNewID
	case sarama.ErrMessageSizeTooLarge, sarama.ErrMessageSetSizeTooLarge, sarama.ErrInvalidTopic:
		return rejectNow
	case sarama.ErrInvalidTimestamp:
		return replaceTimestamps
	case sarama.ErrInvalidRecord, sarama.ErrPolicyViolation, sarama.ErrTopicAuthorizationFailed:
		return rejectLater
	case sarama.ErrClusterAuthorizationFailed, sarama.ErrTransactionalIDAuthorizationFailed,
		sarama.ErrSASLAuthenticationFailed, sarama.ErrUnsupportedVersion, sarama.ErrUnsupportedForMessageFormat,
		sarama.ErrUnsupportedCompressionType, sarama.ErrInvalidRequiredAcks:
		return failProducer
	}
	return retryUnknown
}

// IsFatal reports whether err prevents all producing until an operator intervenes.
func IsFatal(err error) bool { return classify(err) == failProducer }

// IsTooLarge reports whether a broker rejected a batch for its size.
func IsTooLarge(err error) bool {
	return errors.Is(err, sarama.ErrMessageSizeTooLarge) || errors.Is(err, sarama.ErrMessageSetSizeTooLarge)
}

// mayHaveAppended reports whether the batch can be in the log despite the error. For example, a leader that is replaced
// after appending, but before replicating, responds that it is not the leader.
func mayHaveAppended(a action, err error) bool {
	if errors.Is(err, sarama.ErrNotEnoughReplicas) || errors.Is(err, sarama.ErrThrottlingQuotaExceeded) {
		return false // the broker checks these before it appends
	}
	return a == retrySame || a == retryNewLeader || a == retryUnknown
}

// retryReason returns the metric label for a retry.
func retryReason(err error) string {
	code, responded := errors.AsType[sarama.KError](err)
	switch {
	case errors.Is(err, errMuted):
		return "throttled"
	case !responded:
		return "connection"
	}
	switch code {
	case sarama.ErrNotEnoughReplicas, sarama.ErrNotEnoughReplicasAfterAppend:
		return "not_enough_replicas"
	case sarama.ErrNotLeaderForPartition, sarama.ErrLeaderNotAvailable, sarama.ErrFencedLeaderEpoch,
		sarama.ErrUnknownLeaderEpoch:
		return "not_leader"
	case sarama.ErrRequestTimedOut:
		return "timed_out"
	case sarama.ErrThrottlingQuotaExceeded:
		return "throttled"
	case sarama.ErrUnknownTopicOrPartition:
		return "unknown_topic"
	}
	switch classify(err) {
	case rejectLater, replaceTimestamps:
		return "refused"
	case retryNewID:
		return "producer_state"
	}
	return "other"
}

// setRecoverable sets GoesOn in the sink.Refusal in err, to tell the caller that the producer keeps running after it.
// If err is not a rejection, it changes nothing.
func setRecoverable(err error) (isRejection bool) {
	r, ok := errors.AsType[*sink.Refusal](err)
	if ok {
		r.GoesOn = true
	}
	return ok
}

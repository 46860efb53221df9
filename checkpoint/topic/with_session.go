package topic

import (
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/contract/fence"
)

// withSession calls do with an open session, which is a connection to the leader of the topic's partition. A reused
// session may have failed because it was idle or the leader moved, so do is then retried once with a new one.
func (s *Store) withSession(ctx context.Context, do func(*session) error) error {
	reused := s.session != nil
	err := s.attempt(ctx, do)
	reusedAndClosed := reused && s.session == nil // attempt closes a session that has failed
	if reusedAndClosed && mayRetry(ctx, err) {
		err = s.attempt(ctx, do)
	}

	if err == nil {
		return nil
	}
	if fault.As(err) != nil || errors.Is(err, checkpoint.ErrNone) {
		return err
	}
	return fmt.Errorf("checkpoint topic %q: %w", s.cfg.Topic, err)
}

// mayRetry reports whether err is a failure that a new session might not have.
func mayRetry(ctx context.Context, err error) bool {
	if err == nil || ctx.Err() != nil {
		return false
	}
	// In these two cases another instance may have saved, and a second attempt could overwrite that.
	overtaken := errors.Is(err, errChanged) || errors.Is(err, fence.ErrLeaseLost)
	return !overtaken && fault.As(err) == nil
}

// attempt calls do with the store's session, which it opens if necessary. It keeps the session for the next call,
// unless do fails or ctx ends.
func (s *Store) attempt(ctx context.Context, do func(*session) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	ses := s.session
	if ses == nil {
		ses = newSession(s.cfg)
	}

	stopWatching := context.AfterFunc(ctx, ses.abort) // sarama's calls take no context
	err := ses.open()
	if err == nil {
		err = do(ses)
	}
	if ses.maxBatchBytes > 0 {
		s.maxBatchBytes.Store(ses.maxBatchBytes)
	}
	aborted := !stopWatching()
	s.warnIfConfigsDenied(ses)

	succeeded := err == nil || errors.Is(err, checkpoint.ErrNone)
	if succeeded && !aborted {
		s.session = ses
		return err
	}
	ses.close()
	s.session = nil
	err = ses.toFault(err)
	if err != nil && aborted { // the cause is the context, not the connections it closed
		return fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	return err
}

// warnIfConfigsDenied logs, once for each store, that the topic's settings could not be read.
func (s *Store) warnIfConfigsDenied(ses *session) {
	if !ses.configsDenied || s.warnedConfigs {
		return
	}
	s.warnedConfigs = true
	s.log.Warn("not authorized to check that the checkpoint topic is compacted; if it is not, Kafka eventually deletes checkpoints",
		zap.String("topic", s.cfg.Topic),
		zap.String("fix", s.cfg.cluster().GrantFix("DescribeConfigs", kafkaconn.Topic, s.cfg.Topic)))
}

// Package topic stores checkpoints in a compacted, single-partition Kafka topic, which any number of connectors can
// share. "The log" in this package is that partition.
//
// A connector writes records with these keys. For each key, the record with the highest offset applies. The part of a
// key after NAME/ is the record's kind.
//
//	NAME/place      the checkpoint, with the number of its parked entries
//	NAME/birth      the initialization marker, which says that a checkpoint has been saved
//	NAME/parked/ID  a parked entry
//	NAME/ledger     the ledger, if it is too long for the checkpoint record
//	NAME/purged     a note of when rows were last purged
//	NAME/attached   a note of the Postgres partitions that hold no rows from before their ATTACH
//	NAME/losses     a note of the rows that purging has found missing, and of those that were given up
//	NAME/writer/…   a claim; see Fencing
//
// The first save writes the checkpoint and the marker in one batch. Later saves write the checkpoint and, in the same
// batch, the parked entries and the ledger if they changed. The notes are written independently. The marker stays
// until Delete, which distinguishes a lost checkpoint from a first start (the engine's invariant I6). A write that got
// no response is in doubt; the type producer explains why it cannot overwrite a later one.
//
// Load reads backwards from the end of the log; see scan and logIndex. It concludes that nothing was ever saved only if
// the topic does not exist or the log was read back to its start. A broker that has just started can wrongly report
// that the topic does not exist. Creating the topic, which precedes the first save, detects that.
//
// # Fencing
//
// A save can be delayed in the network until its sender has lost the lease, and would then overwrite the successor's
// checkpoint. So the successor fences the earlier producers. The broker does the work: it rejects a batch once it has
// accepted a higher epoch of the same producer ID. That needs no transaction and no ACL but Write, and a rejected batch
// never enters the log.
//
// A producer announces its ID in a claim record, and writes nothing else unless its lease is still valid after the
// claim was acknowledged. The next holder therefore finds every producer that may have a write on its way, and raises
// its epoch:
//
//	A writes a claim as producer 7, epoch 0, finds its lease valid, and sends a save that is delayed
//	B acquires the lease, finds the claim, and deletes it with a batch of producer 7, epoch 1
//	A's save arrives with epoch 0, and the broker rejects it
//
// See docs/development/adr/0008-checkpoint-topic.md and 0024-fenced-saves.md.
package topic

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// Store is the checkpoint.Store of one connector. It connects on demand and keeps the connection. It is not safe for
// concurrent use. Other processes may use the same topic and name, provided that only the active instance saves.
//
// Transient conditions, such as unreachable brokers, no leader or too few replicas, are plain errors. A missing ACL, or
// a topic that has several partitions or is not compacted, is a *fault.Error.
type Store struct {
	*state
	lease checkpoint.Lease // nil: the calls are not fenced
}

// state is what a Store shares with the results of its Under.
type state struct {
	cfg           Config
	log           *zap.Logger
	session       *session // nil until needed, and after an error
	producer      producer
	noteProducer  producer     // for the notes, so that they do not affect a save whose outcome is unknown
	warnedConfigs bool         // the missing DescribeConfigs ACL has been logged
	maxBatchBytes atomic.Int64 // the topic's max.message.bytes; 0: unknown

	// What the store knows about the topic's contents, so that a save writes only what has changed. Someone may delete
	// and recreate the topic at any time, which makes this wrong. So loadedFrom and initialized are compared with
	// session.topic, the topic as it exists now.
	loaded        bool                         // the topic's contents have been read, so a save may replace them
	loadedFrom    topicID                      // the topic that was loaded
	initialized   topicID                      // the topic that holds the initialization marker
	end           int64                        // offset the log is known to have reached
	stored        *checkpoint.Checkpoint       // the checkpoint in the topic; nil: none that is usable
	parked        map[string]checkpoint.Parked // the parked entries in the topic, by ID
	parkedInDoubt map[string]bool              // the IDs of those that a failed save may have written or deleted
	ledger        ledgerRecord
	lossNote      searchedNote
}

// Open returns a store without connecting. The brokers may have to be waited for, so the topic is validated at first
// use. The store does not share connections with the sink.
func Open(cfg Config, log *zap.Logger) *Store {
	return &Store{state: &state{cfg: cfg, log: log, parkedInDoubt: map[string]bool{}}}
}

// Under implements checkpoint.Store.
func (s *Store) Under(lease checkpoint.Lease) checkpoint.Store { return &Store{s.state, lease} }

// Record is a record of the topic. A nil Value deletes Key.
type Record struct{ Key, Value []byte }

// Records returns the records that save c, for a caller that writes them in its own transaction:
// the parked entries and the ledger if they changed since Load or Saved, followed by the checkpoint.
func (s *Store) Records(c checkpoint.Checkpoint) []Record {
	k, v := encode(kindCheckpoint, c)
	return slices.Concat(parkedRecords(c, s.parkedChanges(c.Parked)), s.ledgerChange(&c), []Record{{k, v}})
}

// Saved tells the store that the records of c have been committed.
func (s *Store) Saved(c checkpoint.Checkpoint) { s.recordSaved(&c, s.parkedChanges(c.Parked)) }

// Create creates the topic, regardless of Config.CreateTopic, and reports whether it did.
// An existing topic is validated as by Load and Save.
func (s *Store) Create(ctx context.Context) (created bool, err error) {
	err = s.withSession(ctx, func(ses *session) error {
		if ses.topic.exists {
			return nil
		}
		created, err = ses.create(ctx)
		return err
	})
	return created, err
}

// Check verifies, without changing anything, that the topic is usable or can be created.
// It cannot test the Write ACL.
func (s *Store) Check(ctx context.Context) error {
	return s.withSession(ctx, func(ses *session) error {
		switch {
		case ses.topic.exists:
			return nil
		case !s.cfg.CreateTopic:
			return ses.setupNeededFault()
		}
		_, err := ses.requestCreation(true) // only validates
		return err
	})
}

// Header returns a header of the newest checkpoint record, whether its transaction was committed, aborted or is still
// open, and reports whether it is open. The value is nil if there is no such header.
func (s *Store) Header(ctx context.Context, name string) (value []byte, open bool, err error) {
	err = s.withSession(ctx, func(ses *session) error {
		if !ses.topic.exists {
			return nil
		}
		scanned, _, err := s.scanLog(ses, "")
		open = errors.Is(err, checkpoint.ErrOpen)
		if err != nil && !open {
			return err
		}
		if scanned.last == nil { // the scan found no checkpoint record of this connector
			return err // nil, or checkpoint.ErrOpen
		}
		for _, h := range scanned.last.Headers {
			if string(h.Key) == name {
				value = h.Value
			}
		}
		return nil
	})
	return value, open, err
}

// LedgerLimit implements checkpoint.Store. The limit is half of the topic's largest batch, which leaves room
// for escaping, the checkpoint record and parked entries. It is 0 until the store has connected with the
// DescribeConfigs ACL.
func (s *Store) LedgerLimit() int { return int(s.maxBatchBytes.Load() / 2) }

// Close closes the connection.
func (s *Store) Close() error {
	if s.session != nil {
		s.session.close()
		s.session = nil
	}
	return nil
}

// withSession calls do with an open session. A reused session may have failed because it was idle or the leader moved,
// so do is then retried once with a new one.
func (s *Store) withSession(ctx context.Context, do func(*session) error) error {
	reused := s.session != nil
	err := s.attempt(ctx, do)
	if reused && s.session == nil && mayRetry(ctx, err) { // attempt closes a session that has failed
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
	overtaken := errors.Is(err, errChanged) || errors.Is(err, checkpoint.ErrLeaseLost)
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
	// A broker that is cut off from its cluster keeps naming a former leader, so the next session asks another first.
	if brokers := s.cfg.Conn.Brokers; len(brokers) > 1 {
		s.cfg.Conn.Brokers = slices.Concat(brokers[1:], brokers[:1])
	}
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
		zap.Stringer("fix", s.cfg.Conn.GrantFix("DescribeConfigs", kafkaconn.Topic, s.cfg.Topic)))
}

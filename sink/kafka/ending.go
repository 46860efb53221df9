package kafka

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
)

// A coordinator takes a partition without a leader for a deleted one, and leaves out the end of a transaction
// there (KAFKA-20734): so it is when all brokers stop, or start. Readers stand still in front of what was
// committed, the checkpoint can't be read, and how the next transaction ends decides over both.
//
// So none begins before the end of the last one is everywhere. A partition that had the same leader all the time
// has it; where that is not sure, an empty transaction ends it once more. Each checkpoint has the partitions of its
// transaction with it, for a process that may have to do that for another.

// TransactionHeader is what the last record of a Commit names the other partitions of its transaction in.
const TransactionHeader = "outboxd-transaction"

// Last is the last transaction that wrote a checkpoint.
type Last struct {
	Topic  string // of checkpoints; they are in its first partition
	Header []byte // TransactionHeader of the newest, whatever became of its transaction; nil: there is none
	Open   bool   // that transaction has no end there
}

// terms are the leader epochs of partitions by topic, or leaderless.
type terms map[string]map[int32]int32

const (
	leaderless = -1
	unended    = -2 // whoever leads it, it is owed the end of a transaction
)

// mendTime is the timeout of a transaction that only writes the ends of a committed one, and the longest that brokers
// allow by default: if it were aborted, so would be what was committed. Nothing else has an odd number of
// milliseconds, by which whoever takes over knows it.
const mendTime = 15*time.Minute - time.Millisecond

func (t terms) set(topic string, partition, term int32) {
	if t[topic] == nil {
		t[topic] = map[int32]int32{}
	}
	t[topic][partition] = term
}

func (t terms) add(more terms) {
	for topic, all := range more {
		for p, term := range all {
			t.set(topic, p, term)
		}
	}
}

// partitions lists them.
func (t terms) partitions() map[string][]int32 {
	all := map[string][]int32{}
	for topic, of := range t {
		all[topic] = slices.Collect(maps.Keys(of))
	}
	return all
}

// without names a partition that has no leader; "": all have one.
func (t terms) without() string {
	for topic, all := range t {
		for p, term := range all {
			if term == leaderless {
				return fmt.Sprintf("partition %d of topic %q", p, topic)
			}
		}
	}
	return ""
}

// steady reports whether nothing has changed for the partitions that are still there.
func (t terms) steady(before terms) bool {
	for topic, all := range t {
		for p, term := range all {
			if before[topic][p] != term {
				return false
			}
		}
	}
	return true
}

// endEverywhere ends the open transaction, and returns when that is written in all of its places. It waits for
// partitions without a leader for as long as they have none.
func (s *Sink) endEverywhere(ctx context.Context, places terms, commit bool) error {
	for {
		for range 2 { // the coordinator says so once more when it is through, and is busy until then
			if err := s.insist(ctx, func() error { return s.endTransaction(ctx, commit) }); err != nil {
				return err
			}
		}
		var now terms
		err := s.insist(ctx, func() (err error) {
			now, err = s.led(ctx, places)
			return err
		})
		if err != nil {
			return err
		}
		s.tx.terms.add(now)
		steady := now.steady(places)
		if steady && !s.tx.mending {
			return nil
		}
		// A new epoch, for the first question may still be on its way.
		if err := s.insist(ctx, func() error { return s.raise(ctx, commit && !steady) }); err != nil || steady {
			return err
		}
		places = now
		if err := s.joinAgain(ctx, places); err != nil {
			return err
		}
	}
}

// joinAgain adds partitions to an empty transaction.
func (s *Sink) joinAgain(ctx context.Context, places terms) error {
	return s.insist(ctx, func() error {
		if _, err := s.add(ctx, places.partitions()); err != nil {
			return fmt.Errorf("end a transaction once more: %w", err)
		}
		return nil
	})
}

// endTransaction has the coordinator commit or abort. One that has done so says it again.
func (s *Sink) endTransaction(ctx context.Context, commit bool) error {
	return s.coordinated(ctx, "end the transaction", func(b *sarama.Broker) error {
		r, err := b.EndTxn(&sarama.EndTxnRequest{
			Version: 3, TransactionalID: s.tx.id, ProducerID: s.id.id, ProducerEpoch: s.id.epoch, TransactionResult: commit,
		})
		if err != nil {
			return err
		}
		return code(r.Err)
	})
}

// insist does it again while the brokers are away or busy, for as long as they are.
func (s *Sink) insist(ctx context.Context, do func() error) error {
	for {
		err := do()
		if !away(err) || fault.As(err) != nil || errors.Is(err, errClosed) || ctx.Err() != nil || !s.allowed() {
			return err
		}
	}
}

func away(err error) bool {
	return unreachable(err) || errors.Is(err, sarama.ErrConcurrentTransactions) || errors.Is(err, sarama.ErrOffsetsLoadInProgress) ||
		errors.Is(err, sarama.ErrNotCoordinatorForConsumer) || errors.Is(err, sarama.ErrConsumerCoordinatorNotAvailable)
}

// places gives the partitions of the open transaction with the leaders they had at some time before now.
func (s *Sink) places(ctx context.Context) (terms, error) {
	joined, unknown := s.joined()
	now, err := s.before(ctx, unknown)
	s.tx.terms.add(now)
	joined.add(now)
	return joined, err
}

// joined lists the partitions of the open transaction: those whose leaders were asked for before, and the others.
func (s *Sink) joined() (known, unknown terms) {
	known, unknown = terms{}, terms{}
	s.mu.Lock()
	defer s.mu.Unlock()
	for topic, all := range s.partitions {
		for _, p := range all {
			if p.joined != s.tx.number {
				continue
			}
			if term, seen := s.tx.terms[topic][p.index]; seen {
				known.set(topic, p.index, term)
			} else {
				unknown.set(topic, p.index, 0)
			}
		}
	}
	return known, unknown
}

// before is leaders for a transaction that has not ended: whoever has none now had one when it took the events.
func (s *Sink) before(ctx context.Context, of terms) (terms, error) {
	now, err := s.leaders(ctx, of)
	for _, all := range now {
		for p, term := range all {
			if term == leaderless {
				all[p] = unended
			}
		}
	}
	return now, err
}

// led is leaders as soon as all partitions have one.
func (s *Sink) led(ctx context.Context, of terms) (terms, error) {
	defer s.tx.unled.clear()
	for began := time.Now(); ; {
		now, err := s.leaders(ctx, of)
		missing := now.without()
		switch {
		case err != nil || missing == "":
			return now, err
		case time.Since(began) >= s.tx.timeout:
			return nil, fmt.Errorf("%s has no leader, and the last transaction has to end there first", missing)
		case time.Since(began) >= busyFor && !s.tx.unled.set(missing+" has no leader, and the last transaction has to end there first", leaderFix):
			s.log.Warn("a partition of the last transaction has no leader; events wait", zap.String("partition", missing), zap.String("fix", leaderFix))
		}
		select {
		case <-time.After(minPause):
		case <-s.stop:
			return nil, errClosed
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

const leaderFix = "start the brokers that have its replicas; nothing is lost while events wait. Only if every replica is destroyed, delete the topic, which also deletes the records of its other partitions"

// leaders tells who leads partitions now, as the coordinator has it, which leaves out ends by that. What is deleted is left out.
func (s *Sink) leaders(ctx context.Context, of terms) (now terms, err error) {
	if len(of) == 0 {
		return nil, nil
	}
	err = s.coordinated(ctx, "tell who leads partitions", func(b *sarama.Broker) error {
		r, err := b.GetMetadata(sarama.NewMetadataRequest(s.client.Config().Version, slices.Collect(maps.Keys(of))))
		if err != nil {
			return err
		}
		now = terms{}
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				if _, asked := of[t.Name][p.ID]; !asked {
					continue
				}
				if p.Leader < 0 {
					p.LeaderEpoch = leaderless
				}
				now.set(t.Name, p.ID, p.LeaderEpoch)
			}
		}
		return nil
	})
	return now, err
}

// header gives the TransactionHeader for these places.
func (t terms) header() sink.Header {
	value, _ := json.Marshal(t) // strings and numbers: it can't fail
	return sink.Header{Name: TransactionHeader, Value: value}
}

// takeOver gets the first producer id. What the last producer of the transactional id left open is aborted by
// that, and what it had committed is seen to be so everywhere.
func (s *Sink) takeOver(ctx context.Context) error {
	was, mending, err := s.lastTransaction(ctx)
	if err != nil {
		return err
	}
	places, open, err := s.left(ctx)
	if err != nil {
		return err
	}
	known := was.TransactionState != "" // else the newest checkpoint tells: readers see it, or it is sent anew
	committed := strings.HasSuffix(was.TransactionState, "Commit") || mending && was.TransactionState == "Empty" || !known && !open
	if !committed {
		aborted, err := s.before(ctx, joinedBy(was))
		if err != nil {
			return err
		}
		places.add(aborted)
	}
	now, err := s.led(ctx, places) // before begin aborts anything
	if err != nil {
		return err
	}
	steady := now.steady(places)
	if s.id, err = s.begin(ctx, nobody, committed && !steady); err != nil {
		return err
	}
	if committed && known && s.id != (producerID{was.ProducerID, was.ProducerEpoch + 1}) {
		return errors.New("another producer has used the transactional id meanwhile") // and may have left something open
	}
	if !committed {
		places = now
		if now, err = s.led(ctx, places); err != nil {
			return err
		}
		steady = steady && now.steady(places)
	}
	if steady {
		return nil
	}
	s.log.Info("the end of the last transaction may be missing in some partitions; writing it once more", zap.Bool("committed", committed))
	if err := s.joinAgain(ctx, now); err != nil {
		return err
	}
	return s.endEverywhere(ctx, now, committed)
}

// lastTransaction tells how that ended, and whether it was to write the ends of the one before. It commits it then, if
// that is still to be done.
func (s *Sink) lastTransaction(ctx context.Context) (was sarama.TransactionState, mending bool, err error) {
	if was, err = s.described(ctx); err != nil || was.TransactionTimeout.Milliseconds()%2 == 0 {
		return was, false, err
	}
	switch was.TransactionState {
	case "Ongoing":
		s.id = producerID{was.ProducerID, was.ProducerEpoch}
		err = s.endTransaction(ctx, true)
		was.TransactionState = "CompleteCommit"
	case "PrepareAbort", "CompleteAbort":
		s.log.Error("Kafka aborted a transaction that was to write missing ends of a committed one; events of that may be missing: compare table and topics with outboxd verify")
	}
	return was, true, err
}

func joinedBy(t sarama.TransactionState) terms {
	all := terms{}
	for _, topic := range t.Topics {
		for _, p := range topic.Partitions {
			all.set(topic.Topic, p, 0)
		}
	}
	return all
}

// left gives the places that the newest checkpoint names, and whether its transaction is open there.
func (s *Sink) left(ctx context.Context) (places terms, open bool, err error) {
	places = terms{}
	if s.cfg.Last == nil {
		return places, false, nil
	}
	last, err := s.cfg.Last(ctx)
	if err != nil {
		return nil, false, fmt.Errorf("look for the last transaction: %w", err)
	}
	if last.Header != nil {
		if err := json.Unmarshal(last.Header, &places); err != nil {
			return nil, false, fmt.Errorf("the header %s of the checkpoint: %w", TransactionHeader, err)
		}
	}
	if last.Open {
		places.set(last.Topic, 0, unended)
	}
	return places, last.Open, nil
}

const errNoTransaction = sarama.KError(105) // TRANSACTIONAL_ID_NOT_FOUND

// described is what the coordinator knows of the last transaction; nothing when there was none, or it can't tell.
func (s *Sink) described(ctx context.Context) (state sarama.TransactionState, err error) {
	err = s.coordinated(ctx, "describe the last transaction", func(b *sarama.Broker) error {
		r, err := b.DescribeTransactions(&sarama.DescribeTransactionsRequest{TransactionalIDs: []string{s.tx.id}})
		if errors.Is(err, sarama.ErrUnsupportedVersion) { // before Kafka 3.0
			return nil
		}
		if err != nil || len(r.TransactionStates) != 1 {
			return err
		}
		state = r.TransactionStates[0]
		if err = code(state.ErrorCode); errors.Is(err, errNoTransaction) {
			return nil
		}
		return err
	})
	return state, err
}

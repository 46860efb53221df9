package txn

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink/kafka/internal/producer"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// outcome is how a transaction ends, and what its markers say.
type outcome bool

const (
	commit outcome = true
	abort  outcome = false
)

// repairTimeout is the timeout of a transaction that repairs a committed one. It is the longest that brokers allow by
// default, because aborting the repair would abort the committed records. Only repairs have an odd number of
// milliseconds, which is how a successor recognizes them.
const repairTimeout = 15*time.Minute - time.Millisecond

// endEverywhere ends the open transaction and returns once its marker is in all of its partitions.
// It waits for leaderless partitions without a time limit. partitions has their leader epochs from before the end.
//
// Each round ends a transaction and compares the leader epochs. If one has changed, it begins a repair, which the next
// round ends. Every step is repeated for as long as the brokers are unavailable.
func (m *Manager) endEverywhere(ctx context.Context, partitions leaderEpochs, end outcome) error {
	for {
		current, err := m.endAndReadEpochs(ctx, partitions, end)
		if err != nil {
			return err
		}
		maps.Copy(m.observedEpochs, current)
		unchanged := current.unchangedSince(partitions)
		if unchanged && !m.hasRepairTimeout { // the usual case
			return nil
		}

		if !unchanged {
			if err := m.requireEnds(ctx, current); err != nil {
				return err
			}
		}

		// Bump the producer epoch, because a delayed EndTxn request could end the next transaction. After the last
		// repair, this also restores the normal transaction timeout.
		repairsCommit := end == commit && !unchanged
		err = m.retryDuringOutage(ctx, func() error { return m.bumpProducerEpoch(ctx, repairsCommit) })
		if err != nil {
			return err
		}
		if unchanged {
			return nil
		}
		partitions = current
		if err := m.beginRepair(ctx, partitions); err != nil {
			return err
		}
	}
}

// requireEnds fails if one of the partitions is below the end that the producer knows. A takeover knows none.
func (m *Manager) requireEnds(ctx context.Context, partitions leaderEpochs) error {
	ends := kafkaconn.EndsOf(partitions.byTopic(), m.producer.End)
	short, err := m.cfg.Cluster.ShortTopics(ctx, ends, func(string) bool { return false })
	if err != nil {
		return fmt.Errorf("look for lost records before writing transaction markers: %w", err)
	}
	if len(short) > 0 {
		return fmt.Errorf("topic %q has gone back behind the events that were just committed", short[0].Topic)
	}
	return nil
}

// endAndReadEpochs ends the open transaction. It returns the partitions' leader epochs from after the coordinator has
// written the markers.
func (m *Manager) endAndReadEpochs(ctx context.Context, partitions leaderEpochs, end outcome) (leaderEpochs, error) {
	// The first call ends the transaction. The second succeeds only after the coordinator has written the markers.
	for range 2 {
		if err := m.retryDuringOutage(ctx, func() error { return m.endTransaction(ctx, end) }); err != nil {
			return nil, err
		}
	}
	var current leaderEpochs
	err := m.retryDuringOutage(ctx, func() (err error) {
		current, err = m.awaitLeaders(ctx, partitions)
		return err
	})
	return current, err
}

// bumpProducerEpoch obtains a new producer epoch, unless another instance has taken over.
// With repairsCommit, its transactions get repairTimeout. No request may be in flight and no transaction open.
func (m *Manager) bumpProducerEpoch(ctx context.Context, repairsCommit bool) error {
	if ctx.Err() != nil || !m.producer.MaySend() {
		return producer.ErrClosed
	}
	return m.initProducer(ctx, m.id, repairsCommit)
}

// beginRepair opens an empty transaction on the partitions.
func (m *Manager) beginRepair(ctx context.Context, partitions leaderEpochs) error {
	return m.retryDuringOutage(ctx, func() error {
		if _, err := m.addPartitions(ctx, partitions.byTopic()); err != nil {
			return fmt.Errorf("rewrite transaction markers: %w", err)
		}
		return nil
	})
}

// observeOpenPartitions returns the partitions of the open transaction, each with a leader epoch from before its end.
// It asks for the epochs that m.observedEpochs lacks, and adds them there.
func (m *Manager) observeOpenPartitions(ctx context.Context) (leaderEpochs, error) {
	open := leaderEpochs{}
	unobserved := leaderEpochs{}
	for _, p := range m.enlisted {
		if epoch, ok := m.observedEpochs[p]; ok {
			open[p] = epoch
		} else {
			unobserved[p] = 0 // only the key matters
		}
	}
	current, err := m.leaderEpochsBeforeEnd(ctx, unobserved)
	maps.Copy(m.observedEpochs, current)
	maps.Copy(open, current)
	return open, err
}

// leaderEpochsBeforeEnd is readLeaderEpochs for a transaction that has not ended. A partition without a leader
// had one when it accepted the records, so its leader has changed and it will need a repair.
func (m *Manager) leaderEpochsBeforeEnd(ctx context.Context, partitions leaderEpochs) (leaderEpochs, error) {
	current, err := m.readLeaderEpochs(ctx, partitions)
	for p, epoch := range current {
		if epoch == noLeader {
			current[p] = markerMissing
		}
	}
	return current, err
}

var leaderFix = fault.Do("Start the brokers that hold its replicas. Nothing is lost while events wait. Only if every replica is destroyed, delete the topic, which also deletes the records of its other partitions.")

// awaitLeaders returns readLeaderEpochs once every partition has a leader. It fails after the transaction timeout.
func (m *Manager) awaitLeaders(ctx context.Context, partitions leaderEpochs) (leaderEpochs, error) {
	const problem = "%s has no leader, and the last transaction must end there first"
	defer m.leaderlessReason.Clear()
	start := time.Now()
	for {
		current, err := m.readLeaderEpochs(ctx, partitions)
		if err != nil {
			return current, err
		}
		name, found := current.findLeaderless()
		if !found {
			return current, nil
		}

		if time.Since(start) >= m.cfg.Timeout {
			return nil, fmt.Errorf(problem, name)
		}
		if time.Since(start) >= reportAfter {
			first := m.leaderlessReason.Set(fmt.Sprintf(problem, name), leaderFix)
			if first {
				m.log.Warn("a partition of the last transaction has no leader; events are waiting",
					zap.String("partition", name), zap.Stringer("fix", leaderFix))
			}
		}
		if err := m.sleep(ctx, pollDelay(pollInterval, start)); err != nil {
			return nil, err
		}
	}
}

// readLeaderEpochs returns the leader epochs of the partitions that still exist. It queries the coordinator, because
// the coordinator's own metadata decides which markers it skips.
func (m *Manager) readLeaderEpochs(ctx context.Context, partitions leaderEpochs) (current leaderEpochs, err error) {
	if len(partitions) == 0 {
		return nil, nil
	}
	err = m.request(ctx, "list partition leaders", func(b *sarama.Broker) error {
		topics := slices.Collect(maps.Keys(partitions.byTopic()))
		r, err := b.GetMetadata(sarama.NewMetadataRequest(m.client.Config().Version, topics))
		if err != nil {
			return err
		}
		current = leaderEpochs{}
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				if p.Leader < 0 {
					p.LeaderEpoch = noLeader
				}
				key := partition{topic: t.Name, index: p.ID}
				if _, wanted := partitions[key]; wanted {
					current[key] = p.LeaderEpoch
				}
			}
		}
		return nil
	})
	return current, err
}

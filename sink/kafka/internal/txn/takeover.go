package txn

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink/kafka/internal/producer"
)

// Init takes over the transactional ID and sets the producer's ID. It aborts a transaction that the
// previous producer left open, and repairs the last transaction if a marker may be missing.
func (m *Manager) Init(ctx context.Context) error {
	last, wasRepair, err := m.lastTransaction(ctx)
	if err != nil {
		return err
	}
	partitions, checkpointOpen, err := m.checkpointPartitions(ctx)
	if err != nil {
		return err
	}
	// Without the coordinator's state the checkpoint decides: either consumers see it, or its events are published again.
	known := last.TransactionState != ""
	checkpointVisible := !known && !checkpointOpen
	emptyRepair := wasRepair && last.TransactionState == "Empty"
	committed := strings.HasSuffix(last.TransactionState, "Commit") || emptyRepair || checkpointVisible
	if !committed {
		aborted, err := m.epochsBeforeEnd(ctx, partitionsOf(last))
		if err != nil {
			return err
		}
		maps.Copy(partitions, aborted)
	}
	current, err := m.awaitLeaders(ctx, partitions) // before initProducer aborts anything
	if err != nil {
		return err
	}
	unchanged := current.unchangedSince(partitions)
	if err := m.initProducer(ctx, anyProducer, committed && !unchanged); err != nil {
		return err
	}
	if committed && known && m.id != (producer.ID{ID: last.ProducerID, Epoch: last.ProducerEpoch + 1}) {
		return errors.New("another producer used the transactional ID during the takeover") // and may have left a transaction open
	}
	if !committed {
		partitions = current
		current, err = m.awaitLeaders(ctx, partitions)
		if err != nil {
			return err
		}
		unchanged = unchanged && current.unchangedSince(partitions)
	}
	if unchanged {
		return nil
	}
	m.log.Info("the last transaction's markers may be missing in some partitions; writing them again", zap.Bool("committed", committed))
	if err := m.beginRepair(ctx, current); err != nil {
		return err
	}
	return m.endEverywhere(ctx, current, committed)
}

// lastTransaction returns the state of the previous producer's transaction and whether it was
// a repair. It commits a repair that is still open.
func (m *Manager) lastTransaction(ctx context.Context) (state sarama.TransactionState, repair bool, err error) {
	state, err = m.describeTransaction(ctx)
	if err != nil || state.TransactionTimeout.Milliseconds()%2 == 0 {
		return state, false, err
	}
	switch state.TransactionState {
	case "Ongoing":
		m.id = producer.ID{ID: state.ProducerID, Epoch: state.ProducerEpoch}
		err = m.endTransaction(ctx, true)
		state.TransactionState = "CompleteCommit"
	case "PrepareAbort", "CompleteAbort":
		m.log.Error("Kafka aborted a transaction that was rewriting missing commit markers; committed events may be missing. Run outboxd verify to compare the table with the topics")
	}
	return state, true, err
}

func partitionsOf(state sarama.TransactionState) leaderEpochs {
	partitions := leaderEpochs{}
	for _, topic := range state.Topics {
		for _, p := range topic.Partitions {
			partitions[partition{topic.Topic, p}] = 0
		}
	}
	return partitions
}

// checkpointPartitions returns the partitions that the newest checkpoint lists,
// and whether its transaction is still open in the checkpoint topic.
func (m *Manager) checkpointPartitions(ctx context.Context) (partitions leaderEpochs, open bool, err error) {
	partitions = leaderEpochs{}
	if m.cfg.LastCheckpoint == nil {
		return partitions, false, nil
	}
	checkpointTopic, value, open, err := m.cfg.LastCheckpoint(ctx)
	if err != nil {
		return nil, false, fmt.Errorf("find the last transaction: %w", err)
	}
	var header epochsHeader
	if value != nil {
		if err := json.Unmarshal(value, &header); err != nil {
			return nil, false, fmt.Errorf("parse the checkpoint's %s header: %w", m.cfg.Header, err)
		}
	}
	for topic, epochs := range header {
		for index, epoch := range epochs {
			partitions[partition{topic, index}] = epoch
		}
	}
	if open {
		partitions[partition{checkpointTopic, 0}] = markerMissing
	}
	return partitions, open, nil
}

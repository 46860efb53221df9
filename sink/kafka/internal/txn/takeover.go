package txn

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/internal/producer"
)

// CheckpointReader reads the checkpoint topic.
type CheckpointReader interface {
	// Header returns the named header of the newest checkpoint record, committed or not, and reports whether that
	// record's transaction is still open.
	Header(ctx context.Context, name string) (value []byte, open bool, err error)
}

// ErrCheckpointOpen is the result of Config.NoteLosses while a transaction hides the checkpoint.
var ErrCheckpointOpen = errors.New("the checkpoint's transaction is still open")

// TakeOver takes over the transactional ID and sets the producer's ID. It aborts a transaction that the previous producer
// left open, and repairs the last transaction if a marker may be missing. Otherwise the end of the next transaction
// would decide the fate of those older records too.
func (m *Manager) TakeOver(ctx context.Context) error {
	last, wasRepair, err := m.settleLastTransaction(ctx)
	if err != nil {
		return err
	}
	partitions, checkpointOpen, err := m.checkpointPartitions(ctx)
	if err != nil {
		return err
	}
	if len(partitions) > 0 { // so the topic exists
		var lookup sync.WaitGroup
		defer lookup.Wait()
		lookup.Go(m.expectCheckpoint)
	}
	if wasCommitted(last, wasRepair, checkpointOpen) {
		return m.takeOverCommitted(ctx, last, partitions)
	}
	return m.takeOverUncommitted(ctx, last, partitions)
}

// expectCheckpoint makes the first commit as short as the later ones, which know where the checkpoint goes. It only
// reads metadata, so it can overlap with the takeover. If it fails, the commit looks the topic up itself.
func (m *Manager) expectCheckpoint() {
	targets := []sink.Message{{Topic: m.cfg.CheckpointTopic, Pinned: true, Partition: 0}}
	if err := m.producer.LoadPartitions(targets); err == nil {
		m.checkpointTargets = targets
	}
}

// takeOverCommitted is TakeOver after a committed transaction. recorded has the leader epochs that its checkpoint lists.
func (m *Manager) takeOverCommitted(ctx context.Context, last sarama.TransactionState, recorded leaderEpochs) error {
	current, err := m.awaitLeaders(ctx, recorded)
	if err != nil {
		return err
	}
	needsRepair := !current.unchangedSince(recorded)
	if err := m.initProducer(ctx, anyProducer, needsRepair); err != nil {
		return err
	}
	if interveningProducer(last, m.id) { // it may have left a transaction open
		return errors.New("another producer used the transactional ID during the takeover")
	}
	if !needsRepair {
		return nil
	}
	return m.repairMarkers(ctx, current, commit)
}

// takeOverUncommitted is TakeOver after a transaction that was aborted or is still open. The takeover aborts an open one,
// and those markers can be omitted too. So the leader epochs are compared both before and after it.
func (m *Manager) takeOverUncommitted(ctx context.Context, last sarama.TransactionState, recorded leaderEpochs) error {
	// The checkpoint may not list the partitions of this transaction, so add them.
	toAbort, err := m.leaderEpochsBeforeEnd(ctx, partitionsOf(last))
	if err != nil {
		return err
	}
	maps.Copy(recorded, toAbort)

	beforeAbort, err := m.awaitLeaders(ctx, recorded)
	if err != nil {
		return err
	}
	if last.TransactionState == "Ongoing" && !beforeAbort.unchangedSince(recorded) {
		// Only the abort reveals a checkpoint that this transaction hides, so that one is compared before the repair.
		if err := m.noteLosses(ctx, beforeAbort); err != nil && !errors.Is(err, ErrCheckpointOpen) {
			return err
		}
	}
	if err := m.initProducer(ctx, anyProducer, false); err != nil { // aborts
		return err
	}
	afterAbort, err := m.awaitLeaders(ctx, beforeAbort)
	if err != nil {
		return err
	}
	if beforeAbort.unchangedSince(recorded) && afterAbort.unchangedSince(beforeAbort) {
		return nil
	}
	return m.repairMarkers(ctx, afterAbort, abort)
}

// repairMarkers runs a repair on the partitions in current. end is how the last transaction ended.
func (m *Manager) repairMarkers(ctx context.Context, current leaderEpochs, end outcome) error {
	err := m.noteLosses(ctx, current)
	if errors.Is(err, ErrCheckpointOpen) {
		if err := m.repairCheckpointTopic(ctx, end); err != nil {
			return err
		}
		err = m.noteLosses(ctx, current)
	}
	if err != nil {
		return err
	}

	m.log.Info("the last transaction's markers may be missing in some partitions; writing them again",
		zap.Bool("committed", end == commit))
	if err := m.beginRepair(ctx, current); err != nil {
		return err
	}
	return m.endEverywhere(ctx, current, end)
}

// noteLosses calls Config.NoteLosses.
func (m *Manager) noteLosses(ctx context.Context, partitions leaderEpochs) error {
	if m.cfg.NoteLosses == nil {
		return nil
	}
	if err := m.cfg.NoteLosses(ctx, partitions.byTopic()); err != nil {
		return fmt.Errorf("look for lost records before writing transaction markers: %w", err)
	}
	return nil
}

// repairCheckpointTopic makes the checkpoint readable, and writes no marker to an event topic. The producer keeps the
// timeout of a repair, so that a successor still knows how the last transaction ended.
func (m *Manager) repairCheckpointTopic(ctx context.Context, end outcome) error {
	only := leaderEpochs{{topic: m.cfg.CheckpointTopic, index: 0}: markerMissing}
	if err := m.beginRepair(ctx, only); err != nil {
		return err
	}
	if _, err := m.endAndReadEpochs(ctx, only, end); err != nil {
		return err
	}
	return m.bumpProducerEpoch(ctx, end == commit)
}

// wasCommitted reports whether the previous producer's last transaction counts as committed.
func wasCommitted(last sarama.TransactionState, wasRepair, checkpointOpen bool) bool {
	switch last.TransactionState {
	case "":
		// The coordinator did not report a state, so the newest checkpoint decides. If its transaction is still open,
		// it is aborted, and its events are published again.
		return !checkpointOpen
	case "Empty":
		// The previous producer took over, and died before it began a transaction. If it was about to repair a commit,
		// that repair is still due.
		return wasRepair
	}
	return strings.HasSuffix(last.TransactionState, "Commit") // PrepareCommit or CompleteCommit
}

// interveningProducer reports whether id is known not to be the direct successor of the last transaction's producer.
func interveningProducer(last sarama.TransactionState, id producer.ID) bool {
	successor := producer.ID{ID: last.ProducerID, Epoch: last.ProducerEpoch + 1}
	return last.TransactionState != "" && id != successor
}

// settleLastTransaction returns the state of the previous producer's transaction, and whether it was the repair of a
// commit. It commits such a repair if it is still open, because the takeover would abort it, and the committed records
// with it.
func (m *Manager) settleLastTransaction(ctx context.Context) (_ sarama.TransactionState, wasRepair bool, _ error) {
	state, err := m.describeTransaction(ctx)
	if err != nil {
		return state, false, err
	}
	// The repair of a commit is made recognizable by its timeout, an odd number of milliseconds; see repairTimeout.
	if state.TransactionTimeout.Milliseconds()%2 == 0 {
		return state, false, nil
	}

	switch state.TransactionState {
	case "Ongoing":
		m.id = producer.ID{ID: state.ProducerID, Epoch: state.ProducerEpoch}
		err = m.endTransaction(ctx, commit)
		state.TransactionState = "CompleteCommit"
	case "PrepareAbort", "CompleteAbort":
		m.log.Error("Kafka aborted a transaction that was rewriting missing commit markers; committed events may be missing. Run outboxd verify to compare the table with the topics")
	}
	return state, true, err
}

// checkpointPartitions returns the partitions and leader epochs that the newest checkpoint lists, and whether that
// checkpoint's transaction is still open in the checkpoint topic.
func (m *Manager) checkpointPartitions(ctx context.Context) (partitions leaderEpochs, open bool, err error) {
	partitions = leaderEpochs{}
	if m.cfg.Checkpoints == nil {
		return partitions, false, nil
	}
	value, open, err := m.cfg.Checkpoints.Header(ctx, headerName)
	if err != nil {
		return nil, false, fmt.Errorf("find the last transaction: %w", err)
	}
	var header epochsHeader
	if value != nil {
		if err := json.Unmarshal(value, &header); err != nil {
			return nil, false, fmt.Errorf("parse the checkpoint's %s header: %w", headerName, err)
		}
	}
	for topic, epochs := range header {
		for index, epoch := range epochs {
			partitions[partition{topic: topic, index: index}] = epoch
		}
	}
	if open { // the checkpoint topic lacks the marker, whatever its leader epoch
		partitions[partition{topic: m.cfg.CheckpointTopic, index: 0}] = markerMissing
	}
	return partitions, open, nil
}

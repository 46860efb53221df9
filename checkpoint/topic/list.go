package topic

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// Summary is what a topic holds for one connector.
type Summary struct {
	// Checkpoint is the newest committed one, without Parked, Ledger and Tally. If Err is set, it has only a Name.
	Checkpoint checkpoint.Checkpoint
	// ParkedEvents is a lower bound on the events in the parked entries.
	ParkedEntries, ParkedEvents int
	// Err is a *fault.Error if the checkpoint is lost or unreadable.
	Err error
}

// ErrNoTopic is returned by List if the topic does not exist.
var ErrNoTopic = errors.New("the topic does not exist")

// Names returns the sorted names of all topics that the user may describe, whatever they hold.
func Names(ctx context.Context, conn kafkaconn.Cluster) ([]string, error) {
	counts, err := conn.PartitionCounts(ctx)
	return slices.Sorted(maps.Keys(counts)), err
}

// List returns the connectors in a checkpoint topic, sorted by name. It reads the whole topic, and needs only the
// Read ACL. Unlike Load, it does not wait for an open transaction, but reports the checkpoint before it.
func List(ctx context.Context, conn kafkaconn.Cluster, topic string) ([]Summary, error) {
	s := Open(Config{Conn: conn, Topic: topic}, zap.NewNop())
	defer s.Close() //nolint:errcheck // nothing was written
	var all *table
	err := s.withSession(ctx, func(ses *session) (err error) {
		if !ses.topic.exists {
			return ErrNoTopic
		}
		all, err = readTable(ses)
		return err
	})
	if fault.Is(err, fault.CodeGrantMissing) {
		fault.As(err).SetFix(s.cfg.Conn.GrantFix("Read", kafkaconn.Topic, topic))
	}
	if err != nil {
		return nil, err
	}
	return all.summaries(topic), nil
}

// readTable reads the whole log in two passes. During the first, a connector may save a new record, and compaction may
// then remove the old one before it is read. So the second pass reads what was appended during the first.
func readTable(ses *session) (*table, error) {
	from, err := ses.offset(sarama.OffsetOldest)
	if err != nil {
		return nil, err
	}
	all := newTable()
	for range 2 {
		end, err := ses.offset(sarama.OffsetNewest)
		if err != nil {
			return nil, err
		}
		from, err = all.read(ses.fetcher(end), from, end)
		if err != nil {
			return nil, err
		}
	}
	// An empty response normally means that compaction has removed the records, but a broker may also return nothing
	// although it has some.
	if all.sawEmpty {
		return all, confirmNoRecordBefore(ses, all.lowest)
	}
	return all, nil
}

// table is the newest committed record of every connector's keys, built by reading the log forwards.
type table struct {
	committed map[string]cell           // by key
	open      map[int64]map[string]cell // by producer ID, the records of its open transaction

	lowest   int64 // lowest offset of any record read
	sawEmpty bool  // some fetch found the log empty up to its end
}

// cell is the newest record of one key.
type cell struct {
	offset int64
	value  []byte // nil for a tombstone
}

func newTable() *table {
	return &table{committed: map[string]cell{}, open: map[int64]map[string]cell{}, lowest: math.MaxInt64}
}

// read applies the records from an offset up to at least end, and returns the offset after them.
func (t *table) read(fetch fetchFunc, from, end int64) (int64, error) {
	const fetchBytes = 1 << 20
	for from < end {
		fetched, err := fetch(from, fetchBytes)
		if err != nil {
			return 0, err
		}
		if fetched.next <= from {
			return 0, fmt.Errorf("read at offset %d: the response makes no progress", from)
		}
		for _, b := range fetched.batches {
			for _, r := range b.Records {
				if err := t.apply(b, r); err != nil {
					return 0, err
				}
			}
		}
		from = fetched.next
		t.sawEmpty = t.sawEmpty || fetched.emptyToEnd
	}
	return from, nil
}

// apply adds a record. One that was written in a transaction is held back until that ends.
func (t *table) apply(b *sarama.RecordBatch, r *sarama.Record) error {
	offset := b.FirstOffset + r.OffsetDelta
	t.lowest = min(t.lowest, offset)
	if b.Control {
		commit, err := isCommit(r.Key) // false after an error, which ends the listing anyway
		t.endTransaction(b.ProducerID, commit)
		return err
	}

	k := string(r.Key)
	if !isCheckpointKey(k) {
		return nil
	}
	newest := cell{offset: offset, value: bytes.Clone(r.Value)}
	if !b.IsTransactional {
		t.committed[k] = newest
		return nil
	}
	if t.open[b.ProducerID] == nil {
		t.open[b.ProducerID] = map[string]cell{}
	}
	t.open[b.ProducerID][k] = newest
	return nil
}

// endTransaction applies or discards the records of a producer's open transaction. A record that someone else wrote
// later, while the transaction was open, remains the newest.
func (t *table) endTransaction(producerID int64, commit bool) {
	for k, pending := range t.open[producerID] {
		if commit && pending.offset >= t.committed[k].offset {
			t.committed[k] = pending
		}
	}
	delete(t.open, producerID)
}

// summaries describes each connector that has a checkpoint or an initialization marker. One that has only the marker
// has lost its checkpoint.
func (t *table) summaries(topic string) []Summary {
	connectors := map[string]bool{}
	parkedEvents := map[string]int{}
	for k, newest := range t.committed {
		if newest.value == nil {
			continue
		}
		name, kind, _ := strings.Cut(k, "/")
		switch {
		case kind == kindCheckpoint, kind == kindMarker:
			connectors[name] = true
		case strings.HasPrefix(kind, parkedKind("")):
			if v, err := decode(kind, newest.value); err == nil && v.Parked != nil {
				parkedEvents[name] += v.Parked.Events
			}
		}
	}

	var all []Summary
	for _, name := range slices.Sorted(maps.Keys(connectors)) {
		s := Store{state: &state{cfg: Config{Topic: topic, Name: name}}}
		checkpointValue := t.committed[key(name, kindCheckpoint)].value
		markerValue := t.committed[key(name, kindMarker)].value
		c, record, err := s.interpret(checkpointValue, markerValue)
		if err != nil {
			all = append(all, Summary{Checkpoint: checkpoint.Checkpoint{Name: name}, Err: err})
			continue
		}
		c.Ledger = ""
		c.Tally = ""
		c.Offsets = ""
		c.Columns = ""
		all = append(all, Summary{Checkpoint: c, ParkedEntries: record.Entries, ParkedEvents: parkedEvents[name]})
	}
	return all
}

package evidence

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/sink"
)

// recoveryOrder is where recoveries depart from the order in which an engine publishes. The JSON form is stored.
//
// A topic normally has its events in commit order, and so can refute a table's sort key. The records of a recovery are
// in the order of that key instead, and may follow later events. They look like any others, so their offsets are kept.
type recoveryOrder struct {
	Ahead     bool       `json:"ahead,omitempty"`     // see PublishingAhead
	Stretches []*stretch `json:"stretches,omitempty"` // oldest first
	// WithLog means that the open stretches also take the rows that the recovery publishes from the log.
	WithLog bool `json:"with_log,omitempty"`
}

// A stretch is the part of a topic that one recovery has written, or the release of events that it has parked.
type stretch struct {
	Topic   string                `json:"topic"`
	Offsets map[int32]offsetRange `json:"offsets"` // by partition
	// Open means that the recovery is still writing. After a crash it may have written more than the checkpoint shows, so
	// the stretch then reaches to the end of each partition.
	Open bool `json:"open,omitempty"`
}

// An offsetRange has the first offset, and the one after the last.
type offsetRange [2]int64

func (s *stretch) contains(partition int32, offset int64) bool {
	r := s.Offsets[partition]
	return r[0] <= offset && (offset < r[1] || s.Open)
}

func (s *stretch) extend(batch sink.Acknowledgement) {
	r, ok := s.Offsets[batch.Partition]
	if !ok {
		r[0] = batch.From
	}
	s.Offsets[batch.Partition] = offsetRange{r[0], max(r[1], batch.To)}
}

// encode returns the stored form, or "" if there is nothing to store. It forgets the oldest stretches if that would be
// longer than limit. Their records then count against a sort key again, which at worst makes a recovery ask.
func (o *recoveryOrder) encode(limit int) string {
	for o.Ahead || len(o.Stretches) > 0 {
		if text := ledger.JSON(o); len(text) <= limit || len(o.Stretches) == 0 {
			return text
		}
		o.Stretches = o.Stretches[1+len(o.Stretches)/10:]
	}
	return ""
}

// last returns a topic's newest stretch, or nil.
func (o *recoveryOrder) last(topic string) *stretch {
	for _, s := range slices.Backward(o.Stretches) {
		if s.Topic == topic {
			return s
		}
	}
	return nil
}

// addRecovered adds a batch of a recovery's engine to the open stretch of its topic, if there is one.
func (o *recoveryOrder) addRecovered(batch sink.Acknowledgement) {
	if s := o.last(batch.Topic); s != nil && s.Open {
		s.extend(batch)
	}
}

// addReleased adds a batch of events that a recovery has parked. end is that of its partition before it. The topic's last
// stretch takes the batch unless another event has been published in between.
func (o *recoveryOrder) addReleased(batch sink.Acknowledgement, end int64) {
	s := o.last(batch.Topic)
	if s != nil {
		if r, ok := s.Offsets[batch.Partition]; ok && r[1] != end && !s.Open {
			s = nil
		}
	}
	if s == nil {
		s = &stretch{Topic: batch.Topic, Offsets: map[int32]offsetRange{}}
		o.Stretches = append(o.Stretches, s)
	}
	s.extend(batch)
}

// closeStretches ends the open stretches at the last acknowledged records. It removes all that have no offsets.
func (o *recoveryOrder) closeStretches() {
	o.WithLog = false
	o.Stretches = slices.DeleteFunc(o.Stretches, func(s *stretch) bool {
		s.Open = false
		maps.DeleteFunc(s.Offsets, func(_ int32, r offsetRange) bool { return r[0] >= r[1] })
		return len(s.Offsets) == 0
	})
}

// cutOff removes the offsets that a partition has lost, because other records will get them.
func (o *recoveryOrder) cutOff(topic string, partition int32, watermark int64) {
	for _, s := range o.Stretches {
		if r, ok := s.Offsets[partition]; ok && s.Topic == topic {
			s.Offsets[partition] = offsetRange{min(r[0], watermark), min(r[1], watermark)}
		}
	}
}

// PartitionRange has the offsets of a partition's records, from Start to just before End.
type PartitionRange struct {
	Topic      string
	Partition  int32
	Start, End int64
}

// Recovering means that a recovery is about to publish. It opens a stretch in each of its topics. It also closes those of
// an interrupted attempt, and forgets the ones that have expired.
type Recovering struct {
	Topics     []string
	Partitions []PartitionRange // of those topics at least, as the recovery has compared them
	// ReordersLog means that even a row from the log follows a later event. Otherwise those are in commit order.
	ReordersLog bool
}

func (f Recovering) applyTo(s *State) {
	o := &s.offsets.order
	byTopic := map[string][]PartitionRange{}
	for _, p := range f.Partitions {
		byTopic[p.Topic] = append(byTopic[p.Topic], p)
	}
	for _, earlier := range o.Stretches {
		for _, p := range byTopic[earlier.Topic] {
			switch r := earlier.Offsets[p.Partition]; {
			case earlier.Open:
				earlier.Offsets[p.Partition] = offsetRange{r[0], p.End}
			case r[1] <= p.Start:
				delete(earlier.Offsets, p.Partition)
			}
		}
	}
	o.closeStretches()

	o.WithLog = f.ReordersLog
	for _, topic := range f.Topics {
		opened := &stretch{Topic: topic, Offsets: map[int32]offsetRange{}, Open: true}
		for _, p := range byTopic[topic] {
			opened.Offsets[p.Partition] = offsetRange{p.End, p.End}
		}
		o.Stretches = append(o.Stretches, opened)
	}
}

// WasWrittenByRecovery reports whether a recovery has chosen the place of a record, which then need not be in commit
// order.
func (r *Recovery) WasWrittenByRecovery(topic string, partition int32, offset int64) bool {
	p := r.Audit.initialProof
	if p.today.cluster.ID != p.state.ledger.Cluster.ID {
		return false
	}
	return slices.ContainsFunc(p.state.offsets.order.Stretches, func(s *stretch) bool { return s.Topic == topic && s.contains(partition, offset) })
}

const recoveryTxPrefix = "recovery-"

// RecoveryTx returns the ID of the made-up transaction of the rows that a recovery publishes from the tables.
func RecoveryTx(began time.Time) string {
	return recoveryTxPrefix + strconv.FormatInt(began.UnixMilli(), 10)
}

// IsOfRecovery reports whether an event's position, TRANSACTION#ROW, is in a RecoveryTx.
func IsOfRecovery(position string) bool { return strings.HasPrefix(position, recoveryTxPrefix) }

// ReleasingRecovered says whether the events that are acknowledged from now on are parked ones for which IsOfRecovery is
// true. Nothing may be in flight.
func (r *Recorder) ReleasingRecovered(releasing bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.releasesRecovered = releasing
}

// PublishingAhead says whether the engine that a recovery starts next gets only rows whose Fate is PublishedAhead.
type PublishingAhead bool

func (f PublishingAhead) applyTo(s *State) { s.offsets.order.Ahead = bool(f) }

// PublishesAhead reports whether the loaded checkpoint is PublishingAhead. The events that were parked by then must
// neither hold back the engine's rows nor be released.
func (r *Recorder) PublishesAhead() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state.offsets.order.Ahead
}

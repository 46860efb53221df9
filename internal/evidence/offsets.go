package evidence

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence/internal/ends"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// offsets is what a checkpoint knows from Kafka's offsets. The zero value knows nothing.
type offsets struct {
	ends   ends.Set
	breaks []*topicBreak // at most one for each topic
	order  recoveryOrder
}

// offsetsPrefix begins the stored form. The rest is this in base64:
//
//	the breaks as JSON, or nothing if there are none
//	a tab and the recoveryOrder as JSON, or nothing if it is empty
//	a newline
//	the ends; see ends.Set.Append
//	a CRC-32 of the above, in 4 bytes
const offsetsPrefix = "offsets1:"

// offsetsSizeLimit returns how many bytes the offsets may take before base64. With Kafka's default limit for a record
// that is 48 KiB, which holds the ends of about 900 topics with 6 partitions.
func offsetsSizeLimit(store checkpoint.Store) int { return halfRecordSize(store) * 3 / 32 }

// encode returns the text for checkpoint.Checkpoint.Offsets. Ends may be dropped to make it fit, but no break.
func (o *offsets) encode(store checkpoint.Store) string {
	var data []byte
	if len(o.breaks) > 0 {
		data = []byte(ledger.JSON(o.breaks))
	}
	limit := offsetsSizeLimit(store)
	if order := o.order.encode(limit / 2); order != "" {
		data = append(append(data, '\t'), order...)
		limit += len(order) // it must not displace an end
	}
	data = o.ends.Append(append(data, '\n'), limit)
	if len(data) == 1 {
		return ""
	}
	data = binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(data))
	return offsetsPrefix + base64.RawStdEncoding.EncodeToString(data)
}

// parseOffsets decodes the result of encode. With an error, it returns the zero value. So it does for the form of a later
// version, which a rollback drops.
func parseOffsets(text string) (o offsets, _ error) {
	encoded, isKnown := strings.CutPrefix(text, offsetsPrefix)
	if !isKnown {
		return o, nil
	}
	data, err := base64.RawStdEncoding.DecodeString(encoded)
	body := data[:max(0, len(data)-crc32.Size)]
	if err != nil || len(body) == 0 || crc32.ChecksumIEEE(body) != binary.BigEndian.Uint32(data[len(body):]) {
		return o, errors.New("parse the checkpoint's offsets: their checksum does not fit their content")
	}
	line, rest, _ := bytes.Cut(body, []byte{'\n'})
	breaks, order, _ := bytes.Cut(line, []byte{'\t'})
	if o.ends, err = ends.Parse(rest); err == nil && len(breaks) > 0 {
		err = json.Unmarshal(breaks, &o.breaks)
	}
	if err == nil && len(order) > 0 {
		err = json.Unmarshal(order, &o.order)
	}
	if err != nil {
		return offsets{}, fmt.Errorf("parse the checkpoint's offsets: %w", err)
	}
	return o, nil
}

// breakIn returns the break of a topic, or nil.
func (o *offsets) breakIn(topic string) *topicBreak {
	if at := slices.IndexFunc(o.breaks, func(b *topicBreak) bool { return b.Topic == topic }); at >= 0 {
		return o.breaks[at]
	}
	return nil
}

// seriesOf returns the series of the break that a partition would join, if it turned out to be short. That is the topic's
// last break until the partition is written again, because a recreated topic shows one loss in each of its partitions.
func (o *offsets) seriesOf(t *ends.Topic, partition int32) uint32 {
	b, end := o.breakIn(t.Name), t.End(partition)
	if b != nil && end > 0 && int(partition) < len(b.Others) && b.Others[partition] == end {
		return b.Series
	}
	return t.Series
}

// stillShort returns the watermarks that a break of the note has for the partitions that were not written since.
func (o *offsets) stillShort(b *topicBreak) map[int32]int64 {
	t, watermarks := o.ends.Topic(b.Topic), map[int32]int64{}
	for partition, short := range b.Short {
		if end := t.End(partition); 0 < end && end <= short.End && o.seriesOf(t, partition) == b.Series {
			watermarks[partition] = short.Watermark
		}
	}
	return watermarks
}

// add stores a break, or adds its partitions to the same one. It lowers their ends to the watermarks.
func (o *offsets) add(found *topicBreak, store checkpoint.Store) {
	for partition, short := range found.Short {
		o.order.cutOff(found.Topic, partition, short.Watermark)
	}
	b := o.breakIn(found.Topic)
	if b == nil || !b.isSame(found) {
		b = o.begin(found.clone(), store)
	}
	if b.Topic == "" {
		return
	}
	b.addShort(found.Short)
	for partition, short := range found.Short {
		o.ends.Lower(b.Topic, partition, short.Watermark)
		if int(partition) < len(b.Others) {
			b.Others[partition] = 0
		}
	}
}

// begin stores and returns a new break. It takes over the rows of the topic's earlier one. If the breaks would leave the
// ends less than half of the room, it takes over those of every topic, whose ends are then forgotten.
func (o *offsets) begin(b *topicBreak, store checkpoint.Store) *topicBreak {
	topic := b.Topic
	if t := o.ends.Topic(topic); t != nil {
		b.Others = slices.Clone(t.Ends)
	}
	o.ends.Renew(topic)
	isCrowded := len(ledger.JSON(o.breaks)) > offsetsSizeLimit(store)/2
	o.breaks = slices.DeleteFunc(o.breaks, func(earlier *topicBreak) bool {
		if earlier.Topic != topic {
			if !isCrowded {
				return false
			}
			o.ends.Reset(topic)
			o.ends.Reset(earlier.Topic)
		}
		b.absorb(earlier)
		return true
	})
	o.breaks = append(o.breaks, b)
	return b
}

// forgetEnds forgets the ends of every topic.
func (o *offsets) forgetEnds() {
	o.ends = ends.Set{}
	for _, b := range o.breaks {
		b.Others = nil
	}
}

// Ends has the end of each partition, by topic. An end of 0 is unknown.
type Ends = map[string][]int64

// Ends returns the ends that today's cluster must still reach. They were loaded before the call, so a high watermark
// that is listed afterwards can be held against them. A partition that the note has as short need only reach the
// watermark that it had then.
func (p *Proof) Ends(l *Losses) Ends {
	if p.today.OffsetsUntrusted || !p.today.isOn(p.state.ledger.Cluster) {
		return nil
	}
	o, all := &p.state.offsets, Ends{}
	for _, name := range o.ends.Names() {
		all[name] = slices.Clone(o.ends.Topic(name).Ends)
	}
	for _, b := range l.stored.Breaks {
		for partition, watermark := range o.stillShort(b) {
			all[b.Topic][partition] = min(all[b.Topic][partition], watermark)
		}
	}
	return all
}

// Ends is Proof.Ends for a caller that has no proof.
func (s *State) Ends(ctx context.Context, today Today) Ends {
	p := &Proof{state: s}
	p.CompareWith(ctx, today)
	return p.Ends(&Losses{})
}

// NoteShort adds a break to the note for each topic that is short of its Ends. It reports whether that has changed the
// note. It is for a caller who cannot change the checkpoint, because it lacks the lease or is still taking over.
func (s *State) NoteShort(l *Losses, short []sink.Shortfall) (changed bool) {
	for _, topic := range short {
		for _, b := range s.breaksAt(topic, s.tally.Bounds) {
			changed = l.addBreak(b) || changed
		}
	}
	return changed
}

// NoteShort is State.NoteShort.
func (p *Proof) NoteShort(l *Losses, short []sink.Shortfall) (changed bool) {
	return p.state.NoteShort(l, short)
}

// WentBack means that a recovery has found some topics short of their Ends. Each gets a break, and its ends are lowered
// to the high watermarks, so that the recovery's own events raise no second alarm.
type WentBack []sink.Shortfall

func (f WentBack) applyTo(s *State) {
	for _, topic := range f {
		for _, b := range s.breaksAt(topic, s.tally.Bounds) {
			s.offsets.add(b, nil)
		}
	}
}

// breaksAt returns the breaks that a shortfall shows: more partitions of the topic's last one, a new one, or both in that
// order. bounds gives the rows that were read from a table.
func (s *State) breaksAt(short sink.Shortfall, bounds func(table string) source.RowSet) []*topicBreak {
	t := s.offsets.ends.Topic(short.Topic)
	breaks := []*topicBreak{s.newBreak(t, bounds)}
	if last := s.offsets.breakIn(short.Topic); last != nil {
		again := last.clone()
		again.Short, again.Others = shortPartitions{}, nil
		breaks = []*topicBreak{again, breaks[0]}
	}
	return slices.DeleteFunc(breaks, func(b *topicBreak) bool {
		for partition, watermark := range short.Watermarks {
			if s.offsets.seriesOf(t, partition) == b.Series {
				b.Short[partition] = shortPartition{End: t.End(partition), Watermark: watermark}
			}
		}
		return len(b.Short) == 0
	})
}

// setCluster records today's cluster. The offsets of another one say nothing about it.
func (s *State) setCluster(today *todaysSettings) {
	if !today.isOn(s.ledger.Cluster) {
		s.offsets.forgetEnds()
	}
	if today.cluster.ID != s.ledger.Cluster.ID && s.ledger.Cluster.ID != "" {
		s.offsets.order.Stretches = nil
	}
	s.ledger.SetCluster(today.cluster)
}

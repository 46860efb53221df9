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
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/evidence/internal/ends"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
)

// offsets is what a checkpoint knows from Kafka's offsets. The zero value knows nothing.
type offsets struct {
	ends   ends.Set
	breaks []*topicBreak // at most one for each topic
}

// offsetsPrefix begins the stored form. The rest is this in base64:
//
//	the breaks as JSON, or nothing if there are none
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
	data = o.ends.Append(append(data, '\n'), offsetsSizeLimit(store))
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
	breaks, rest, _ := bytes.Cut(body, []byte{'\n'})
	if o.ends, err = ends.Parse(rest); err == nil && len(breaks) > 0 {
		err = json.Unmarshal(breaks, &o.breaks)
	}
	if err != nil {
		return offsets{}, fmt.Errorf("parse the checkpoint's offsets: %w", err)
	}
	return o, nil
}

// add stores a break, and resets the ends of its topic. The break takes over the rows of the topic's earlier one. If the
// breaks would leave the ends less than half of the room, it takes over those of every topic.
func (o *offsets) add(b *topicBreak, store checkpoint.Store) {
	o.ends.Reset(b.Topic)
	isCrowded := len(ledger.JSON(o.breaks)) > offsetsSizeLimit(store)/2
	b = b.clone()
	o.breaks = slices.DeleteFunc(o.breaks, func(earlier *topicBreak) bool {
		if earlier.Topic != b.Topic && !isCrowded {
			return false
		}
		b.absorb(earlier)
		return true
	})
	o.breaks = append(o.breaks, b)
}

// Ends has the end of each partition, by topic. An end of 0 is unknown.
type Ends = map[string][]int64

// Ends returns the ends that today's cluster must still reach. They were loaded before the call, so a high watermark
// that is listed afterwards can be held against them. It omits the partitions that the note already has as short.
func (p *Proof) Ends(l *Losses) Ends {
	if p.today.OffsetsUntrusted || !p.today.isOn(p.state.ledger.Cluster) {
		return nil
	}
	all := Ends{}
	for _, name := range p.state.offsets.ends.Names() {
		t := p.state.offsets.ends.Topic(name)
		all[name] = slices.Clone(t.Ends)
		for _, b := range l.stored.Breaks {
			for partition, end := range b.Short {
				if b.Topic == name && b.Series == t.Series && t.End(partition) == end {
					all[name][partition] = 0
				}
			}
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
// note. It is for a caller without the lease, who cannot change the checkpoint.
func (p *Proof) NoteShort(l *Losses, short []capability.Shortfall) (changed bool) {
	for _, topic := range short {
		changed = l.addBreak(p.state.breakAt(topic)) || changed
	}
	return changed
}

// WentBack means that a recovery has found some topics short of their Ends. Each gets a break, and its ends are lowered
// to the high watermarks, so that the recovery's own events raise no second alarm.
type WentBack []capability.Shortfall

func (f WentBack) applyTo(s *State) {
	for _, topic := range f {
		before := s.offsets.ends.Topic(topic.Topic)
		s.offsets.add(s.breakAt(topic), nil)
		for partition, end := range before.Ends {
			if watermark, isShort := topic.Watermarks[int32(partition)]; isShort {
				end = watermark
			}
			if end > 0 {
				s.offsets.ends.Raise(topic.Topic, int32(partition), end)
			}
		}
	}
}

// breakAt returns the break that a shortfall shows. It has the rows before the checkpoint.
func (s *State) breakAt(short capability.Shortfall) *topicBreak {
	t := s.offsets.ends.Topic(short.Topic)
	b := s.newBreak(t, s.tally.Bounds)
	for partition := range short.Watermarks {
		b.Short[partition] = t.End(partition)
	}
	return b
}

// setCluster records today's cluster. The offsets of another one say nothing about it.
func (s *State) setCluster(today *todaysSettings) {
	if !today.isOn(s.ledger.Cluster) {
		s.offsets.ends = ends.Set{}
	}
	s.ledger.SetCluster(today.cluster)
}

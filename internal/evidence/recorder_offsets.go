package evidence

import (
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/sink"
)

const msgBreak = "the topic's offsets have gone back, so it has lost records; publishing goes on, and purging keeps the rows that have none"

// End implements sink.Ends.
func (r *Recorder) End(topic string, partition int32) int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state.offsets.ends.Topic(topic).End(partition)
}

// Acknowledged implements sink.Ends. A batch below its partition's end breaks the topic.
func (r *Recorder) Acknowledged(batch sink.Acknowledgement) {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := &r.state.offsets
	if end := o.ends.Topic(batch.Topic).End(batch.Partition); batch.From < min(end, batch.EndBefore) {
		r.breakLocked(batch, end)
	}
	switch {
	case r.releasesRecovered:
		o.order.addReleased(batch, o.ends.Topic(batch.Topic).End(batch.Partition))
	case r.cfg.Recovering:
		o.order.addRecovered(batch)
	}
	o.ends.Raise(batch.Topic, batch.Partition, batch.To)
}

// breakLocked records that a batch was acknowledged below end.
func (r *Recorder) breakLocked(batch sink.Acknowledgement, end int64) {
	log := r.cfg.Log.With(zap.String("topic", batch.Topic), zap.Int32("partition", batch.Partition),
		zap.Int64("offset", batch.From), zap.Int64("end", end), zap.Stringer("fix", verifyFix))
	if r.cfg.Today.OffsetsUntrusted {
		log.Warn("the topic's offsets have gone back, so it may have lost events")
		r.state.offsets.ends.Reset(batch.Topic)
		return
	}

	short := sink.Shortfall{Topic: batch.Topic, Watermarks: map[int32]int64{batch.Partition: batch.From}}
	for _, b := range r.state.breaksAt(short, r.tally.readSoFar) {
		if !slices.ContainsFunc(r.state.offsets.breaks, b.isSame) {
			log.Error(msgBreak)
		}
		r.state.offsets.add(b, r.cfg.Store)
		r.newBreaks = append(r.newBreaks, b)
	}
	r.breaksChangedLocked()
}

// AdoptBreaks copies the open breaks of the note into a state that was just loaded, unless it has them. No later write
// shows such a break if a transaction marker has filled the partition.
//
// The next Load forgets them if they are unsaved, because a recovery may have ended them by then. Otherwise the note
// still has them.
func (r *Recorder) AdoptBreaks(l *Losses) {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := &r.state.offsets
	for _, b := range l.stored.Breaks {
		watermarks := o.stillShort(b)
		if b.GivenUp || len(watermarks) == 0 {
			continue
		}
		if !slices.ContainsFunc(o.breaks, b.isSame) {
			r.cfg.Log.Error(msgBreak, zap.String("topic", b.Topic), zap.Stringer("fix", verifyFix))
		}
		adopted := b.clone()
		maps.DeleteFunc(adopted.Short, func(partition int32, _ shortPartition) bool {
			_, isShort := watermarks[partition]
			return !isShort
		})
		o.add(adopted, r.cfg.Store)
		r.breaksChangedLocked()
	}
}

// breaksChangedLocked asks for a save. It does so in the background, because the sink may hold its lock.
func (r *Recorder) breaksChangedLocked() {
	r.breaksUnsaved = true
	if r.requestSave != nil {
		go r.requestSave()
	}
}

// noteSavedOffsetsLocked is the part of Saved for the offsets.
func (r *Recorder) noteSavedOffsetsLocked(c checkpoint.Checkpoint) {
	r.savedOffsets = c.Offsets
	if !r.breaksUnsaved {
		return
	}
	if r.hasBreaksLocked(c) {
		r.breaksUnsaved, r.newBreaks = false, nil
	}
	if r.cfg.BreaksSaved != nil {
		r.cfg.BreaksSaved()
	}
}

// reapplyBreaksLocked adds the unsaved breaks to a state that was just loaded, unless it has them. They may not be found
// again: the batch that showed one may have filled its partition, even if it was aborted.
func (r *Recorder) reapplyBreaksLocked() {
	o := &r.state.offsets
	r.newBreaks = slices.DeleteFunc(r.newBreaks, func(b *topicBreak) bool {
		for partition := range b.Short {
			if t := o.ends.Topic(b.Topic); t != nil && o.seriesOf(t, partition) != b.Series {
				return true
			}
		}
		o.add(b, r.cfg.Store)
		return false
	})
	r.breaksUnsaved = len(r.newBreaks) > 0
}

// hasBreaksLocked reports whether a checkpoint has the latest changes of the breaks.
func (r *Recorder) hasBreaksLocked(c checkpoint.Checkpoint) bool {
	if !r.breaksUnsaved {
		return true
	}
	saved, _ := parseOffsets(c.Offsets) // this process has written or loaded them
	return ledger.JSON(saved.breaks) == ledger.JSON(r.state.offsets.breaks)
}

// DropGivenUp removes the breaks that an operator has given up. The note has all that is still needed of them, and the
// next instance then has no reason to load it.
func (r *Recorder) DropGivenUp(l *Losses) {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := &r.state.offsets
	for _, b := range slices.Clone(o.breaks) {
		if !l.excuses(b) {
			continue
		}
		for partition, watermark := range o.stillShort(l.consentTo(b)) {
			o.ends.Lower(b.Topic, partition, watermark)
			o.order.cutOff(b.Topic, partition, watermark)
		}
		o.breaks = slices.DeleteFunc(o.breaks, b.isSame)
		r.newBreaks = slices.DeleteFunc(r.newBreaks, b.isSame)
		r.breaksChangedLocked()
	}
}

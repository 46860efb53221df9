package evidence

import (
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
)

// End implements capability.Ends.
func (r *Recorder) End(topic string, partition int32) int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state.offsets.ends.Topic(topic).End(partition)
}

// Acknowledged implements capability.Ends. A batch below its partition's end breaks the topic.
//
// That resets the ends of all its partitions. A recreated topic acknowledges the next batch of each of them below its
// former end, and those are the same loss.
func (r *Recorder) Acknowledged(batch capability.Acknowledgement) {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := &r.state.offsets
	end := o.ends.Topic(batch.Topic).End(batch.Partition)
	switch {
	case batch.From < min(end, batch.EndBefore):
		r.breakLocked(batch, end)
	case end == 0:
		r.extendBreakLocked(batch)
	}
	o.ends.Raise(batch.Topic, batch.Partition, batch.To)
}

// breakLocked records that a batch was acknowledged below end.
func (r *Recorder) breakLocked(batch capability.Acknowledgement, end int64) {
	log := r.cfg.Log.With(zap.String("topic", batch.Topic), zap.Int32("partition", batch.Partition),
		zap.Int64("offset", batch.From), zap.Int64("end", end), zap.Stringer("fix", verifyFix))
	if r.cfg.Today.OffsetsUntrusted {
		log.Warn("the topic's offsets have gone back, so it may have lost events")
		r.state.offsets.ends.Reset(batch.Topic)
		return
	}
	log.Error("the topic's offsets have gone back, so it has lost records; publishing goes on, and purging keeps the rows that have none")

	t := r.state.offsets.ends.Topic(batch.Topic)
	b := r.state.newBreak(t, r.tally.readSoFar)
	b.Short[batch.Partition], b.Reset = end, t.Ends
	r.state.offsets.add(b, r.cfg.Store)
	r.newBreaks = append(r.newBreaks, b)
	r.breaksChangedLocked()
}

// extendBreakLocked adds a partition to its topic's break, if its first batch since then shows that it is short too.
func (r *Recorder) extendBreakLocked(batch capability.Acknowledgement) {
	for _, b := range r.state.offsets.breaks {
		if b.Topic == batch.Topic && int(batch.Partition) < len(b.Reset) && batch.From < b.Reset[batch.Partition] {
			b.Short[batch.Partition] = b.Reset[batch.Partition]
			r.breaksChangedLocked()
		}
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

// reapplyBreaksLocked adds the unsaved breaks to a state that was just loaded, unless it shows that their ends have been
// reset. They may not be found again: the batch that showed one may have filled its partition, even if it was aborted.
func (r *Recorder) reapplyBreaksLocked() {
	r.newBreaks = slices.DeleteFunc(r.newBreaks, func(b *topicBreak) bool {
		if t := r.state.offsets.ends.Topic(b.Topic); t != nil && t.Series != b.Series {
			return true
		}
		r.state.offsets.add(b, r.cfg.Store)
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
		o.breaks = slices.DeleteFunc(o.breaks, b.isSame)
		r.newBreaks = slices.DeleteFunc(r.newBreaks, b.isSame)
		r.breaksChangedLocked()

		// A consent to some partitions does not cover the others, so they must still reach their ends.
		excused := l.consentTo(b).Short
		for i, end := range b.Reset {
			partition := int32(i)
			if _, isExcused := excused[partition]; excused != nil && !isExcused && end > 0 {
				o.ends.Raise(b.Topic, partition, end)
			}
		}
	}
}

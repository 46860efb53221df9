package pipeline

import (
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
)

// sinkHandle is an open sink with its optional interfaces. A nil field is not implemented.
type sinkHandle struct {
	sink.Sink
	validator sink.Validator
	isolator  sink.Isolator
	retention sink.RetentionChecker
	committer sink.Committer // always nil with at-least-once delivery
	topics    sink.TopicChecker
	blocker   sink.BlockerReporter
	oldest    sink.OldestInFlightReporter
	copier    sink.Copier
	pacer     sink.Pacer
	offsets   sink.OffsetReporter
}

func newSinkHandle(s sink.Sink, exactlyOnce bool) *sinkHandle {
	h := &sinkHandle{Sink: s}
	h.validator, _ = s.(sink.Validator)
	h.isolator, _ = h.validator.(sink.Isolator) // the contract makes it an extension of Validator
	h.retention, _ = s.(sink.RetentionChecker)
	h.topics, _ = s.(sink.TopicChecker)
	h.blocker, _ = s.(sink.BlockerReporter)
	h.oldest, _ = s.(sink.OldestInFlightReporter)
	h.copier, _ = s.(sink.Copier)
	if exactlyOnce {
		h.committer, _ = s.(sink.Committer)
	}
	h.offsets, _ = s.(sink.OffsetReporter)
	if h.pacer, _ = s.(sink.Pacer); h.pacer != nil {
		h.pacer.AnnounceWaits() // promises that the engine calls expectWait, so the sink may space out its requests
	}
	return h
}

// waiting returns what blocks the events in flight, and its fix, if the sink knows.
func (h *sinkHandle) waiting() (what string, fix fault.Advice) {
	if h.blocker == nil {
		return "", fault.Advice{}
	}
	return h.blocker.Waiting()
}

// setDraining tells the sink whether the session has stopped reading, and has limited time left to wait.
func (h *sinkHandle) setDraining(draining bool) {
	if h.pacer != nil {
		h.pacer.SetDraining(draining)
	}
}

// setCaughtUp tells the sink whether the last batch reached the end of the log.
func (h *sinkHandle) setCaughtUp(caughtUp bool) {
	if h.pacer != nil {
		h.pacer.SetCaughtUp(caughtUp)
	}
}

// expectWait tells the sink that nothing more is published until it has acknowledged what it has.
func (h *sinkHandle) expectWait() {
	if h.pacer != nil {
		h.pacer.ExpectWait()
	}
}

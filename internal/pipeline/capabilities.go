package pipeline

import (
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source/database"
)

// sourceCapabilities has the optional interfaces of a source, as streamHandle and sinkHandle have those of a stream and
// a sink. The engine makes each type assertion once, when it gets the part. A nil field is not implemented.
type sourceCapabilities struct {
	validator database.PositionValidator
	retention database.RetentionQuerier
	starts    database.StartReporter
	scanner   database.LogScanner
}

func sourceCapabilitiesOf(s database.Source) (c sourceCapabilities) {
	c.validator, _ = s.(database.PositionValidator)
	c.retention, _ = s.(database.RetentionQuerier)
	c.starts, _ = s.(database.StartReporter)
	c.scanner, _ = s.(database.LogScanner)
	return c
}

// streamHandle is an open stream with its capabilities.
type streamHandle struct {
	database.Stream
	lastReceived database.LastReceivedReporter
	bytes        database.ByteCounter
	retention    database.RetentionReporter
	wait         database.WaitReporter
	finisher     database.Finisher
}

func newStreamHandle(s database.Stream) *streamHandle {
	h := &streamHandle{Stream: s}
	h.lastReceived, _ = s.(database.LastReceivedReporter)
	h.bytes, _ = s.(database.ByteCounter)
	h.retention, _ = s.(database.RetentionReporter)
	h.wait, _ = s.(database.WaitReporter)
	h.finisher, _ = s.(database.Finisher)
	return h
}

// sinkHandle is an open sink with its capabilities.
type sinkHandle struct {
	sink.Sink
	validator sink.Validator
	isolator  sink.Isolator
	committer sink.Committer // always nil with at-least-once delivery
	topics    sink.TopicChecker
	blocker   sink.BlockerReporter
	oldest    sink.OldestInFlightReporter
	copier    sink.Copier
	pacer     sink.Pacer // paces the sink's requests
	advisor   sink.BlockerAdvisor
	offsets   sink.OffsetReporter
}

// builtInSink is implemented by the Kafka sink. Config cannot carry a sink's capabilities as it does those of the
// source, because the engine opens its sinks itself.
type builtInSink interface{ Capabilities() sink.Pacer }

func newSinkHandle(s sink.Sink, exactlyOnce bool) *sinkHandle {
	h := &sinkHandle{Sink: s}
	h.validator, _ = s.(sink.Validator)
	h.isolator, _ = h.validator.(sink.Isolator) // the contract makes it an extension of Validator
	h.topics, _ = s.(sink.TopicChecker)
	h.blocker, _ = s.(sink.BlockerReporter)
	h.oldest, _ = s.(sink.OldestInFlightReporter)
	h.copier, _ = s.(sink.Copier)
	if exactlyOnce {
		h.committer, _ = s.(sink.Committer)
	}
	if builtIn, ok := s.(builtInSink); ok {
		h.pacer = builtIn.Capabilities()
		h.advisor, _ = h.pacer.(sink.BlockerAdvisor)
		h.offsets, _ = h.pacer.(sink.OffsetReporter)
		h.pacer.AnnounceWaits() // promises that the engine calls expectWait, so the sink may space out its requests
	}
	return h
}

// waiting returns what blocks the events in flight, and its fix, if the sink knows.
func (h *sinkHandle) waiting() (what string, fix fault.Advice) {
	switch {
	case h.advisor != nil:
		return h.advisor.Waiting()
	case h.blocker != nil:
		what, text := h.blocker.Waiting()
		return what, fault.Text(text)
	}
	return "", fault.Advice{}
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

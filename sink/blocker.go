package sink

import "github.com/outboxd/outboxd/fault"

// BlockerAdvisor is an optional interface of a Sink. It is sink.BlockerReporter with the fix as steps.
type BlockerAdvisor interface {
	Waiting() (what string, fix fault.Advice)
}

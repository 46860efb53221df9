package parking

import (
	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/sink"
)

// keepsBadTopic reports whether e was opened for a bad topic name by version 0.9.0 or earlier. Its letters are messages
// with that name, so no setting makes them acceptable. It blocks nothing that has a valid topic.
func keepsBadTopic(e *checkpoint.Parked) bool { return e.Reason == sink.ReasonBadTopic && !e.ByTable() }

// insertAgain returns the steps that publish the events of such an entry, once the setting is changed.
func insertAgain(e *checkpoint.Parked) fault.Advice {
	return fault.Join(
		fault.Do("The parked events keep their topic, so a release cannot publish them. Insert them again as new rows, in the order that `outboxd parked show` has."),
		fault.Run("Then run:", "outboxd parked drop "+cmdline.ShellQuote(e.ID)+" --reason 'inserted again'"))
}

package command

import (
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
)

// StartOverFix takes the place of a recovery if the sink is not Kafka. Nothing shows which events such a sink has, so the
// connector starts over. A program's own sink is stdout to the commands.
func StartOverFix() fault.Advice {
	return fault.Join(
		fault.Do("A recovery needs Kafka as the sink. If the settings are right and the connector cannot go on otherwise, let it start over."),
		fault.Run("Stop every instance, and run this command with their settings. It deletes no row:",
			"OUTBOXD_SINK=stdout outboxd teardown --abandon"),
		fault.Do("Then start with OUTBOXD_START=%s, which publishes every row that the tables still have, including the delivered ones. To leave them all out, use OUTBOXD_START=%s.",
			source.StartSnapshot.Dated(), source.StartNow.Dated()))
}

// FixForSink returns advice that works with the configured sink. The sources, the stores and the engine do not know the
// sink, and advise commands that read Kafka.
func FixForSink(c *config.Config, a fault.Advice) fault.Advice {
	if !NeedsOtherFix(c, a) {
		return a
	}
	steps := a.Fix
	a.Fix = nil
	replaced := false
	for _, step := range steps {
		switch {
		case !replaced && slices.ContainsFunc(step.Commands, isRecovery):
			a.Fix, replaced = append(a.Fix, StartOverFix().Fix...), true
		case !slices.ContainsFunc(step.Commands, readsKafka):
			a.Fix = append(a.Fix, step)
		}
	}
	return a
}

// ErrorForSink returns err with FixForSink applied to its fault. It does not modify err, which may be nil.
func ErrorForSink(c *config.Config, err error) error {
	f := fault.As(err)
	if f == nil || !NeedsOtherFix(c, f.Advice) {
		return err
	}
	adapted := *f
	adapted.Advice = FixForSink(c, f.Advice)
	return adaptedError{err, &adapted}
}

// NeedsOtherFix reports whether FixForSink changes a.
func NeedsOtherFix(c *config.Config, a fault.Advice) bool {
	return !c.PublishesToKafka() && slices.ContainsFunc(a.Commands(), readsKafka)
}

// readsKafka reports whether a suggested command line needs Kafka as the sink.
func readsKafka(line string) bool {
	return isRecovery(line) || strings.HasPrefix(line, "outboxd verify")
}

func isRecovery(line string) bool { return strings.HasPrefix(line, "outboxd recover") }

// adaptedError is an error whose fault is hidden by a changed copy.
type adaptedError struct {
	error
	fault *fault.Error
}

func (e adaptedError) Unwrap() []error { return []error{e.fault, e.error} }

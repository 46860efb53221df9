package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/sink"
)

const (
	nothingLost          = "No events are lost."
	checkpointBrokerDown = "the Kafka broker that holds the checkpoint is unreachable"

	databaseFix = "Check that the database is running and reachable from this host."
	storeFix    = "Fix the checkpoint store."
	quotaFix    = "To publish faster, raise the %s or request_percentage quota of outboxd's user or of its client id."
)

// serverCause returns the summary for a server that delays publishing, or nil.
//
// A server that is down or throttling has many symptoms, such as failing saves, missing acknowledgements and a lost
// lease. The status and /readyz report the cause instead. Each function that is tried here returns nil if its cause
// does not apply.
func serverCause(in Instance, now time.Time) *summary {
	if in.isPaused() || fault.As(in.Err) != nil {
		return nil // publishing waits for an operator, not for a server
	}
	var s *summary
	switch in.State {
	case pipeline.Starting, pipeline.Waiting:
		s = cmp.Or(fetchThrottle(in), databaseCause(in, now), kafkaOutage(in, now))
	case pipeline.Active, pipeline.Draining:
		s = cmp.Or(kafkaOutage(in, now), refusal(in), produceThrottle(in, now), fetchThrottle(in))
	}
	if s == nil {
		return nil
	}
	s.safe = nothingLost
	if in.unpublished().any() {
		s.details = append(s.details, sentence("Separately, "+in.unpublished().cause()))
	}
	return s
}

// reason returns the summary as a reason of /readyz.
func (s summary) reason() string { return strings.Join(s.after(), " ") }

func nothingPublished(cause string, since, now time.Time) string {
	return fmt.Sprintf("%s; nothing has been published for %s.", cause, max(0, now.Sub(since)).Round(time.Second))
}

// refusal describes a fault that keeps the sink or the store from working, such as a refused login.
func refusal(in Instance) *summary {
	s := &summary{}
	var cause fault.Advice
	switch saveFault := fault.As(in.SaveErr); {
	case in.Blocker != "" && in.BlockerFix.Found != "":
		cause = in.BlockerFix
		s.details = sentences(blockerText(in))
	case saveFault != nil:
		cause = display.Cause(saveFault)
		s.details = slices.Concat(display.Of(saveFault).Details,
			sentences("The checkpoint cannot be saved, and reading stops when OUTBOXD_CHECKPOINT_MAX_EVENTS events are unsaved"))
	default:
		return nil
	}
	s.headline = sentence(cause.Found)
	s.todo = thenContinues(cause)
	return s
}

func kafkaOutage(in Instance, now time.Time) *summary {
	o := in.KafkaOutage
	if o == nil {
		return nil
	}
	s := &summary{
		headline: nothingPublished("Kafka is unreachable", o.Since, now),
		details:  sentences("No broker responds: " + o.Err.Error()),
		todo:     thenContinues(kafkaFix(o.Err)),
	}
	if in.State == pipeline.Active && in.CaughtUp && in.UnsavedEvents == 0 {
		s.headline = "Kafka is unreachable; no events are pending."
	}
	if in.PausePending {
		s.details = append(s.details, "A pause is waiting to be saved, and until then no standby takes over.")
		s.todo = fault.Join(kafkaFix(o.Err), fault.Run("Or cancel the pause:", "outboxd resume"))
	}
	return s
}

// kafkaFix returns the fix for an error of a connection to Kafka. A fault, as for a stale CA file, has its own.
func kafkaFix(err error) fault.Advice {
	if f := fault.As(err); f != nil {
		return f.Fix.Advice()
	}
	return fault.Do("Check that the brokers are running and reachable from this host.")
}

func produceThrottle(in Instance, now time.Time) *summary {
	t := in.Throttle
	if t == nil || in.CaughtUp {
		return nil
	}
	// If the sink says what it waits for, or a checkpoint file fails, the delay has a cause that needs an operator.
	if in.Blocker != "" || in.SaveErr != nil {
		return nil
	}
	return &summary{
		headline: fmt.Sprintf("Kafka is throttling outboxd; publishing is %s behind.", in.Lag(now).Round(time.Second)),
		details:  throttleDetails(t),
		todo:     fault.Do(quotaFix, "producer_byte_rate"),
	}
}

func fetchThrottle(in Instance) *summary {
	if in.FetchThrottle == nil {
		return nil
	}
	return &summary{
		headline: "Kafka is throttling outboxd while it reads its checkpoint or dead letters.",
		details:  throttleDetails(in.FetchThrottle),
		todo:     fault.Do(quotaFix, "consumer_byte_rate"),
	}
}

func throttleDetails(t *sink.Throttle) []string {
	return []string{fmt.Sprintf("Broker %s asked for a pause of %s, because a quota is exceeded.", t.Broker, t.Pause)}
}

// unreachable reports whether err means that a server could not be reached, or closed the connection.
func unreachable(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.As(err, new(*net.OpError))
}

func databaseCause(in Instance, now time.Time) *summary {
	if !in.ErrFromDatabase {
		return nil
	}
	cause, fix := databaseFailure(in.Err)
	if in.LeaseLost() {
		cause = "The database has stopped responding or closed the connection"
		fix = databaseFix
	}
	if cause == "" {
		return nil
	}
	return &summary{
		headline: nothingPublished(cause, in.InactiveSince, now),
		details:  sentences("Last error: " + in.Err.Error()),
		todo:     thenContinues(fault.Do("%s", fix)),
	}
}

// databaseFailure returns "" unless err is about the connection. The servers' errors are recognized by
// their codes, as the drivers print them, because the messages may be translated.
// A SQLSTATE is from Postgres, and an ERROR from MySQL or MariaDB.
func databaseFailure(err error) (cause, fix string) {
	has := func(texts ...string) bool {
		return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(err.Error(), text) })
	}
	switch {
	case has("SQLSTATE 53300", "ERROR 1040 ", "ERROR 1203 ", "ERROR 1226 "):
		return "The database has too many connections", "Close idle connections, or raise the limit that the error names."
	case has("SQLSTATE 57P03", "ERROR 1053 "):
		return "The database is starting up or shutting down", "Wait for it, or check its log."
	case errors.Is(err, context.DeadlineExceeded), has("i/o timeout", "the server sent nothing"):
		return "The database does not respond", databaseFix
	case unreachable(err), has("connection was bad"):
		return "The database is unreachable", databaseFix
	}
	return "", ""
}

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
)

// A server that is down or throttling has many symptoms, such as failing saves, missing acknowledgements
// and a lost lease. This file names the cause, which the status and the readiness prefer to them.

const (
	nothingLost          = "No events are lost."
	checkpointBrokerDown = "the Kafka broker that holds the checkpoint is unreachable"

	brokersFix  = "Check that the brokers are running and reachable from this host."
	databaseFix = "Check that the database is running and reachable from this host."
	quotaFix    = "To publish faster, raise the %s or request_percentage quota of outboxd's user or of the client id outboxd."
)

// serverCause returns the summary for a server that delays publishing, or nil.
func serverCause(r Report, now time.Time) *summary {
	if r.Paused != nil || fault.As(r.Err) != nil {
		return nil
	}
	var s *summary
	switch r.State {
	case starting, waiting:
		s = cmp.Or(fetchThrottle(r), databaseCause(r, now), kafkaOutage(r, now))
	case active, draining:
		s = cmp.Or(kafkaOutage(r, now), produceThrottle(r), fetchThrottle(r))
	}
	if s != nil && r.Unpublished.any() { // the delay loses nothing, but the status must not say that nothing is lost
		s.detail = sentences(strings.Replace(s.detail, nothingLost, "", 1), "Separately, "+r.Unpublished.cause())
	}
	return s
}

// reason returns the summary as a reason of /readyz.
func (s *summary) reason() string { return s.headline + " " + s.detail }

func nothingPublished(cause string, since, now time.Time) string {
	return fmt.Sprintf("%s; nothing has been published for %s.", cause, max(0, now.Sub(since)).Round(time.Second))
}

func kafkaOutage(r Report, now time.Time) *summary {
	o := r.KafkaOutage
	if o == nil {
		return nil
	}
	s := &summary{
		headline: nothingPublished("Kafka is unreachable", o.Since, now),
		detail:   sentences(nothingLost, "No broker responds: "+o.Err.Error()),
		todo:     sentences(brokersFix, recoveryNote),
	}
	if r.State == active && r.CaughtUp && r.UnsavedEvents == 0 {
		s.headline = "Kafka is unreachable; no events are waiting."
	}
	return s
}

func produceThrottle(r Report) *summary {
	t := r.Throttle
	// A blocker, or a failure of a checkpoint file, has another cause and needs an operator.
	if t == nil || r.CaughtUp || r.Blocker != "" || r.SaveErr != nil {
		return nil
	}
	return &summary{
		headline: fmt.Sprintf("Kafka is throttling outboxd; publishing is %s behind.", r.Lag.Round(time.Second)),
		detail:   t.detail(),
		todo:     fmt.Sprintf(quotaFix, "producer_byte_rate"),
	}
}

func fetchThrottle(r Report) *summary {
	if r.FetchThrottle == nil {
		return nil
	}
	return &summary{
		headline: "Kafka is throttling outboxd while it reads its checkpoint or dead letters.",
		detail:   r.FetchThrottle.detail(),
		todo:     fmt.Sprintf(quotaFix, "consumer_byte_rate"),
	}
}

func (t *Throttle) detail() string {
	return fmt.Sprintf("%s Broker %s asked for a pause of %s, because a quota is exceeded.", nothingLost, t.Broker, t.Pause)
}

// unreachable reports whether err is that a server could not be reached, or closed the connection.
func unreachable(err error) bool {
	return errors.As(err, new(*net.OpError)) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

func databaseCause(r Report, now time.Time) *summary {
	if !r.ErrFromDatabase {
		return nil
	}
	cause, fix := databaseFailure(r.Err)
	if r.LeaseLost {
		cause, fix = "The database has stopped responding or closed the connection", databaseFix
	}
	if cause == "" {
		return nil
	}
	return &summary{
		headline: nothingPublished(cause, r.InactiveSince, now),
		detail:   sentences(nothingLost, "Last error: "+r.Err.Error()),
		todo:     sentences(fix, recoveryNote),
	}
}

// databaseFailure returns "" unless err is about the connection. The servers' errors are recognized by
// their codes, as the drivers print them, because the messages may be translated.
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

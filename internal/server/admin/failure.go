package admin

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/sink"
)

// summarizeFailure describes an instance whose last session ended with in.Err. A headline reads, for example,
// "Publishing stopped: event 7 in public.outbox has no key (event_refused)."
func summarizeFailure(in Instance, now time.Time) summary {
	lead := "Publishing is interrupted"
	next := "Retrying automatically."
	switch in.State {
	case pipeline.Held:
		lead = "Publishing stopped"
		next = ""
		if wait := in.NextRetryAt.Sub(now).Round(time.Second); wait > time.Minute { // as after a refused recovery
			next = fmt.Sprintf("The next automatic retry is in %s, and succeeds only if the cause is fixed by then.", wait)
		}
	case pipeline.Stopped:
		lead = "Publishing stopped"
		next = "There is no automatic retry."
	}
	if in.Wait != nil {
		next = sentence("The current retry is " + waitText(in, now))
	}
	if in.State != pipeline.Held && in.State != pipeline.Stopped && in.ErrFromDatabase && !in.CheckpointKnown {
		next += " Meanwhile another instance may be active."
	}
	f := fault.As(in.Err)
	if f == nil {
		return summary{headline: lead + " because of an error.", details: sentences("Last error: "+in.Err.Error(), next)}
	}

	m := display.OfStop(f)
	cause := failureCause(in, f.Code, m.Found)
	details := m.Details
	switch deleted := in.deletedTopic(); {
	case deleted != nil:
		cause, details = deleted.Detail, nil
	case in.OnlyRejected() && in.exceedsOwnLimit(): // the headline has both sizes, which is all that the cause says
		details = nil
	case cause != m.Found && !in.OnlyRejected(): // the fault says something that the headline does not
		details = slices.Concat(sentences(m.Found), details)
	}
	return summary{
		headline:   fmt.Sprintf("%s: %s (%s).", lead, cause, f.Code),
		details:    slices.Concat(details, []string{m.Risk}, sentences(next)),
		statesRisk: true,
		todo:       m.Fix.Advice(),
	}
}

// deletedTopic returns the rejection that has stopped publishing, if all that it says is that a topic was deleted.
func (in Instance) deletedTopic() *sink.Refusal {
	if r, ok := errors.AsType[*sink.Refusal](in.Err); ok && in.OnlyRejected() && pipeline.IsForDeletedTopic(r.Advice) {
		return r
	}
	return nil
}

// exceedsOwnLimit reports whether the event in StoppedAt is larger than outboxd allows, as opposed to a broker.
func (in Instance) exceedsOwnLimit() bool {
	return in.StoppedAt.Reason == "too_large" && in.MaxEventBytes > 0 && in.StoppedAtSize > in.MaxEventBytes
}

// failureCause returns the clause of a headline that says what went wrong. That is faultClause, the fault's own
// wording, unless a rejected row can be named instead or the wording is too long.
func failureCause(in Instance, code, faultClause string) string {
	// Publishing can also stop at an unreadable log entry, which is reported as an event without a transaction.
	switch e := in.rejectedEvent(); {
	case e != nil && e.Transaction != "" && !in.StoppedAt.HasReusedID(): // for which the event is not to blame
		return rejectionCause(e, in.MaxEventBytes)
	case utf8.RuneCountInString(faultClause) > maxCauseLength:
		return cmp.Or(faultCauses[code], "there was an error")
	}
	return faultClause
}

// maxCauseLength keeps a headline short. A longer clause is replaced by the one in faultCauses.
const maxCauseLength = 100

// faultCauses has a clause for each error code that can end a session.
var faultCauses = map[string]string{
	fault.CodeConfig:               "the configuration is invalid",
	fault.CodeAccessDenied:         "authentication failed",
	fault.CodeGrantMissing:         "a privilege or ACL is missing",
	fault.CodeTableMissing:         "an outbox table does not exist",
	fault.CodeTableUnusable:        "an outbox table does not match the configuration",
	fault.CodeServerSetting:        "a server setting must be changed",
	fault.CodeNameTaken:            "the slot or publication belongs to something else",
	fault.CodeServerID:             "another replica uses the same server id",
	fault.CodeStartChoice:          "the start could leave out events or misplace them, so an operator must choose",
	fault.CodeSnapshotOrder:        "the row order for the snapshot is unknown",
	fault.CodeSetupNeeded:          "outboxd setup must be run first",
	fault.CodePositionLost:         "the log at the saved position is no longer available",
	fault.CodePublicationLost:      "the log may lack rows of an outbox table, or their committed values",
	fault.CodeForeign:              "the checkpoint belongs to another server or connector",
	fault.CodeDiverged:             "the database has another history than the one that was read, as after a restore or a failover",
	fault.CodeCheckpointUnreadable: "the checkpoint is damaged",
	fault.CodeSchemaUnknown:        "the columns of a logged row are unknown",
	fault.CodeEventRefused:         "an event was rejected",
	fault.CodeStatementLogged:      "an insert was logged as a statement, without its rows",
	fault.CodeDrainIncomplete:      "some events were not acknowledged in time",
	fault.CodeStartTimeout:         "a server was not reachable within OUTBOXD_START_TIMEOUT",
}

// rejectionPredicates completes the sentence "event 7 in public.outbox …". It is keyed by the Reason constants of
// the router and the Kafka sink.
var rejectionPredicates = map[string]string{
	"too_large":        "is too large",
	"null_key":         "has no key",
	"null_payload":     "has no payload",
	"unroutable":       "has no topic",
	"bad_topic":        "has an invalid topic name",
	"unknown_topic":    "needs a topic that does not exist",
	"not_authorized":   "needs a Write ACL on its topic",
	"bad_timestamp":    "has an invalid timestamp",
	"bad_partition":    "has an invalid partition",
	"bad_headers":      "has invalid headers",
	"bad_value":        "has a value that cannot be encoded",
	"not_due":          "is delayed",
	"absent_value":     "lacks a column in the log",
	"missing_column":   "lacks a configured column",
	"policy_violation": "violates a broker policy",
	"schema_mismatch":  "does not fit its schema",
	"unknown_subject":  "needs a schema that is not registered",
	"bad_schema":       "needs a schema that cannot be used",
}

// rejectionCause says which event was rejected, and why. limit is the configured size limit, or 0.
func rejectionCause(e *RejectedEvent, limit int) string {
	subject := "an event"
	if e.ID != "" {
		subject = "event " + abbreviate(cmdline.EventID(e.ID))
	}
	predicate := cmp.Or(rejectionPredicates[e.Reason], "was rejected")
	if e.Reason == "too_large" && e.Size > 0 {
		predicate = tooLargePredicate(e.Size, limit)
	}
	return fmt.Sprintf("%s in %s %s", subject, abbreviate(e.Table), predicate)
}

func tooLargePredicate(size, limit int) string {
	if limit <= 0 || size <= limit { // outboxd allows it, so the broker did not
		return fmt.Sprintf("is %s, too large for its topic", cmdline.Size(size))
	}
	sizeText, limitText := cmdline.Size(size), cmdline.Size(limit)
	if sizeText == limitText { // after rounding
		sizeText, limitText = fmt.Sprint(size, " bytes"), fmt.Sprint(limit, " bytes")
	}
	return fmt.Sprintf("is %s; the limit is %s", sizeText, limitText)
}

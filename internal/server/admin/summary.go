package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/source/database"
)

// retentionWarning is how long before the database deletes unread log the status warns of it.
const retentionWarning = 4 * time.Hour

// thenContinues completes a fix after which the operator need do nothing more.
func thenContinues(fix fault.Advice) fault.Advice {
	return fault.Join(fix, fault.Do("Publishing then continues automatically."))
}

// summary describes an Instance to an operator.
type summary struct {
	headline string       // one short sentence; error texts and other text of unbounded length belong in details
	details  []string     // sentences
	todo     fault.Advice // empty if there is nothing to do beyond the suggested commands
}

// after returns the given sentences, followed by the summary's headline and details.
func (s summary) after(first ...string) []string {
	return slices.Concat(first, []string{s.headline}, s.details)
}

// before returns the summary's headline and details, followed by the given sentences. It omits that the instance is
// caught up, which beside a problem reads as if that were over.
func (s summary) before(last ...string) []string {
	if s.headline == caughtUp {
		return last
	}
	return append(s.after(), last...)
}

const caughtUp = "Caught up with the database."

// summarize describes the instance's state. If a server is down or throttling, it names that instead of the symptoms.
func (l Limits) summarize(in Instance, now time.Time) summary {
	cause := serverCause(in, now)
	switch {
	case in.isPaused():
		return summarizePaused(in)
	case in.State == pipeline.Active && cause != nil:
		return *cause
	case in.State == pipeline.Active:
		return summarizeActive(in, l.stall(in, now), now)
	case in.State == pipeline.Recovering:
		return l.summarizeRecovery(in, now)
	case in.State == pipeline.Standby:
		return summarizeStandby(in)
	case in.State == pipeline.Draining:
		return summarizeDraining(in, cause, now)
	case cause != nil:
		return *cause
	case in.Err != nil:
		return summarizeFailure(in, now)
	case in.State == pipeline.Stopped:
		return summary{headline: "Stopped on request."}
	case in.Wait != nil:
		return summary{headline: "Starting.", details: sentences(waitText(in, now))}
	}
	return summary{headline: "Starting.", details: []string{"Acquiring the lease and opening the database's log."}}
}

func summarizeStandby(in Instance) summary {
	if database.IsBorrower(in.Holder) {
		return summary{
			headline: "Standing by while `outboxd recover` publishes missing events.",
			details: sentences("The lease is lent to "+in.Holder,
				"New events wait in the database, and an instance continues when that command ends", in.takeoverCause()),
		}
	}
	if f := fault.As(in.TakeoverErr); f != nil {
		return summary{
			headline: "Standing by, but could not publish if it took over.",
			details:  append(faultDetails(f, "Nothing is lost."), "Do not stop "+cmp.Or(in.Holder, "the active instance")+".", speaksForItself),
			todo:     f.Fix.Advice(),
		}
	}
	return summary{
		headline: "Standing by while another instance is active.",
		details: sentences("This instance takes over when "+cmp.Or(in.Holder, "the active one")+" stops",
			in.takeoverCause(), speaksForItself),
	}
}

const speaksForItself = "A standby speaks only for itself: for lag, outages and parked events, ask the active instance."

func (l Limits) summarizeRecovery(in Instance, now time.Time) summary {
	s := summary{
		headline: "Recovering a lost position: " + recoveryText(in.Recovery) + ".",
		details: sentences(in.Recovery.Cause,
			"The missed events are published from the table, so do not delete its rows."),
	}
	switch {
	case in.KafkaOutage != nil:
		s.todo = fault.Join(fault.Do("Kafka is unreachable."), thenContinues(kafkaFix(in.KafkaOutage.Err)))
	case l.recoveryStalled(in, now):
		s.todo = fault.Join(
			fault.Do("This step has not advanced for %s.", now.Sub(in.Recovery.AdvancedAt).Round(time.Second)),
			fault.Do("Look for a long transaction or query in the database, and for warnings in the log."))
	}
	return s
}

func recoveryText(r pipeline.RecoveryProgress) string {
	switch {
	case r.Total > 0:
		return fmt.Sprintf("%s (%d of %d)", r.Step, r.Done, r.Total)
	case r.Done > 0:
		return fmt.Sprintf("%s (%d rows)", r.Step, r.Done)
	}
	return r.Step
}

// summarizeDraining describes a shutdown. cause is the result of serverCause.
func summarizeDraining(in Instance, cause *summary, now time.Time) summary {
	const waitEnds = "The wait ends after OUTBOXD_DRAIN_TIMEOUT."
	s := summary{headline: fmt.Sprintf("Stopping, with %s in flight.", plural(in.InFlightEvents, "event"))}
	if in.Lending {
		s.headline = fmt.Sprintf("Lending the lease to `outboxd recover`, with %s in flight.", plural(in.InFlightEvents, "event"))
	}
	if wait := cmp.Or(blockerText(in), waitText(in, now)); wait != "" {
		s.details = sentences(wait, waitEnds)
		s.todo = in.BlockerFix
	}
	if cause != nil {
		s.details = append(cause.after(), waitEnds)
	}
	return s
}

func summarizePaused(in Instance) summary {
	who := fmt.Sprintf("Paused by %s at %s", in.Paused.By, in.Paused.At.UTC().Format(time.RFC3339))
	if in.Paused.Why != "" {
		who += " (" + in.Paused.Why + ")"
	}
	lastError := ""
	if in.Err != nil {
		lastError = "Last error: " + in.Err.Error()
	}
	return summary{
		headline: "Publishing is paused.",
		details:  sentences(who, "Nothing is read or published, even after a restart.", in.PauseWarning, lastError),
	}
}

// summarizeActive reports the first of the things that can hold up an active instance, or else its progress.
func summarizeActive(in Instance, stalled *stall, now time.Time) summary {
	schemaFault := fault.As(in.SchemaErr)
	// A blocked sink (in.Blocker) takes precedence over failing saves: nothing is being published then, and whatever
	// blocks the sink may also be why the saves fail.
	onlySavesFail := in.SaveErr != nil && in.Blocker == ""

	switch {
	case stalled != nil:
		return summary{
			headline: "Publishing is stalled: " + stalled.cause + ".",
			details:  sentences(stalled.reason),
			todo:     stalled.fix,
		}
	case onlySavesFail && unreachable(in.SaveErr):
		return summary{
			headline: sentence(checkpointBrokerDown),
			details:  sentences(nothingLost, "Last error: "+in.SaveErr.Error()),
			todo:     kafkaFix(in.SaveErr),
		}
	case onlySavesFail:
		return summary{
			headline: "Publishing, but the checkpoint cannot be saved.",
			details: sentences("Last error: "+in.SaveErr.Error(),
				"Reading stops when OUTBOXD_CHECKPOINT_MAX_EVENTS events are unsaved."),
			todo: fault.Do(storeFix),
		}
	case schemaFault != nil:
		return summary{
			headline: "Waiting for a schema from the Schema Registry.",
			details:  faultDetails(schemaFault, ""),
			todo:     thenContinues(schemaFault.Fix.Advice()),
		}
	case in.SourceWait != nil:
		return summary{
			headline: "Waiting for " + in.SourceWait.For + ".",
			todo:     thenContinues(fault.Text(in.SourceWait.Fix)),
		}
	case in.Blocker != "":
		headline := fmt.Sprintf("Waiting for the sink to accept %s.", plural(in.InFlightEvents, "event"))
		if in.InFlightEvents == 0 && in.Wait != nil { // a commit
			headline = "Waiting for " + in.Wait.For + "."
		}
		detail := sentence(in.Blocker)
		if utf8.RuneCountInString(detail) <= maxCauseLength && !strings.Contains(detail, ". ") { // the cause fits a headline
			headline, detail = detail, headline
		}
		return summary{headline: headline, details: []string{detail}, todo: thenContinues(in.BlockerFix)}
	}
	return summarizePublishing(in, now)
}

// summarizePublishing describes an instance that is making progress. A risk to the data takes the headline.
func summarizePublishing(in Instance, now time.Time) summary {
	progress := summarizeProgress(in, now)
	if in.Wait != nil {
		progress = summary{
			headline: "Waiting for " + in.Wait.For + ".",
			details:  progress.after(fmt.Sprintf("That has taken %s so far.", now.Sub(in.Wait.Since).Round(time.Second))),
		}
	}
	switch {
	case logExpiry(in) != "":
		return summary{headline: logExpiry(in), details: progress.after(), todo: fault.Do("Find the cause of the delay.")}
	case in.unpublished().any():
		return in.unpublished().summary()
	case in.Standstill != nil && !in.Standstill.Partial:
		return progress
	case in.Missing != nil && in.ParkedEvents == 0: // withMissing says which
		return summary{headline: "Publishing, but some earlier events are missing from Kafka.", details: progress.before()}
	case in.ParkedEvents > 0:
		return summary{
			headline: fmt.Sprintf("Publishing, with %s parked.", plural(in.ParkedEvents, "event")),
			details:  progress.before(whyParked(in.Parked)...),
			todo:     in.ParkedFix,
		}
	case !in.MarkedElsewhere.IsZero():
		return summary{
			headline: "Publishing, but something else marks new rows as sent.",
			details: progress.before("No event is lost, but if it is a poller, events are published twice and out of order.",
				fmt.Sprintf("The last such row was found %s ago.", now.Sub(in.MarkedElsewhere).Round(time.Second))),
			todo: fault.Do("Stop the poller, and keep deployments and schedulers from starting it again."),
		}
	}
	return progress
}

// whyParked describes the oldest of the entries.
func whyParked(entries []checkpoint.Parked) []string {
	if len(entries) == 0 {
		return nil
	}
	e := slices.MinFunc(entries, func(a, b checkpoint.Parked) int { return a.Since.Compare(b.Since) })
	rejected := "The cause at " + e.Since.UTC().Format(time.RFC3339) + ": " + rejectionCause(&RejectedEvent{ID: e.Event, Table: e.Table, Reason: e.Reason}, 0)
	if e.Detail != "" {
		rejected += ": " + e.Detail
	}
	others := ""
	if len(entries) > 1 {
		others = fmt.Sprintf("That is the oldest of %d entries, which may have other causes", len(entries))
	}
	later := "Later events of its aggregate or topic wait behind it"
	if !e.Whole && e.Key == nil {
		later = "Later events do not wait for it, because it has no usable topic or key"
	}
	return sentences(rejected, later, others)
}

func summarizeProgress(in Instance, now time.Time) summary {
	switch snapshot := in.Snapshot; {
	case in.Standstill != nil:
		return summary{headline: sentence(in.Standstill.Found), details: in.Standstill.Details, todo: in.Standstill.Fix.Advice()}
	case snapshot != nil:
		return summary{
			headline: fmt.Sprintf("Publishing the initial snapshot: %d of about %d rows read.",
				snapshot.Rows, snapshot.Estimate),
			details: []string{fmt.Sprintf("Reading %s; the log is read afterwards.", snapshot.Table)},
		}
	case len(in.Uncaptured) > 0:
		return summary{headline: "Adding tables; the others are being published."}
	case in.CaughtUp:
		return summary{headline: caughtUp}
	}
	lag := in.Lag(now).Round(time.Millisecond)
	inFlight := plural(in.InFlightEvents, "event")
	return summary{headline: fmt.Sprintf("Publishing, %s behind, with %s in flight.", lag, inFlight)}
}

// logExpiry returns a sentence if the database is about to delete unread log, and otherwise "".
func logExpiry(in Instance) string {
	seconds := in.secondsToLimit()
	if seconds == nil || *seconds >= retentionWarning.Seconds() {
		return ""
	}
	left := time.Duration(*seconds * float64(time.Second)).Round(time.Second)
	return fmt.Sprintf("In %s the database will delete log that outboxd still needs.", left)
}

// withLogExpiry adds to a summary that the database is about to delete unread log, and how to put that off.
func (s summary) withLogExpiry(in Instance) summary {
	expiry := logExpiry(in)
	if expiry == "" || fault.ExitCode(in.Err) == fault.ExitPosition { // the position may be lost already
		return s
	}
	if s.headline != expiry {
		s.details = append(slices.Clone(s.details), expiry)
	}
	if in.isPaused() {
		s.todo = fault.Run("", "outboxd resume")
	}
	s.todo = fault.Join(s.todo, in.RetentionFix)
	return s
}

// withMissing adds to a summary the events that are known to be missing, and what ends that.
func (s summary) withMissing(in Instance) summary {
	if in.Missing == nil {
		return s
	}
	s.details = slices.Concat(s.details, in.Missing.Details)
	given := s.todo.Commands()
	for _, step := range in.Missing.Fix {
		if !slices.Contains(given, step.Commands[0]) { // the fix for a missing topic has `outboxd verify` too
			s.todo.Fix = append(slices.Clip(s.todo.Fix), step)
		}
	}
	return s
}

const (
	uncapturedRisk = "An event that is written now can be lost, above all if the application deletes its row."
	waitUntilReady = "Wait until outboxd is ready before the application uses the new tables."
)

// withUncaptured adds to a summary what is not captured, and what ends that.
func (s summary) withUncaptured(in Instance) summary {
	cause := in.uncapturedCause()
	// The problems of tenants are reported elsewhere, and say more.
	if cause == "" || len(in.Tenants) > 0 {
		return s
	}
	s.details = append(s.details, sentence(cause))
	if !in.captureUnknown() {
		s.details = append(s.details, uncapturedRisk)
	}
	switch {
	case len(s.todo.Fix) > 0, in.State == pipeline.Recovering: // there is advice already, or the recovery will end it
	case in.PositionErr != nil:
		s.todo = fault.Run("If this lasts, run:", "outboxd check")
	case in.State == pipeline.Standby:
		s.todo = fault.Join(fault.Do("Restart the other instances with this OUTBOXD_TABLES."),
			fault.Run("Then, before the application uses the new tables, run:", "outboxd verify --wait --allow-repeats"))
	case in.State == pipeline.Paused:
		s.todo = fault.Join(fault.Run("", "outboxd resume"), fault.Do(waitUntilReady))
	default:
		s.todo = fault.Join(fault.Do(waitUntilReady),
			fault.Do("If this lasts, the log names the transaction or the slot that it waits for."))
	}
	return s
}

// faultDetails returns what a fault says, except for its steps. risk applies if it states none of its own.
func faultDetails(f *fault.Error, risk string) []string {
	m := display.Of(f)
	return slices.Concat(sentences(m.Found), m.Details, sentences(cmp.Or(f.Advice.Risk, risk)))
}

// sentences makes a sentence of each clause that is not empty.
func sentences(clauses ...string) (all []string) {
	for _, clause := range clauses {
		if clause != "" {
			all = append(all, sentence(clause))
		}
	}
	return all
}

func sentence(clause string) string { return display.Sentence(oneLine(clause)) }

func oneLine(s string) string { return strings.Join(strings.Fields(s), " ") }

// abbreviate shortens a name for a headline. A UUID fits.
func abbreviate(name string) string {
	const limit = 40
	name = oneLine(name)
	if utf8.RuneCountInString(name) > limit {
		return fmt.Sprintf("%.*s…", limit-1, name)
	}
	return name
}

func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

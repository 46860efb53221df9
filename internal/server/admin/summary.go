package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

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

	// safe says why the situation loses no events. withRisk shows it, unless events are at risk for another reason.
	safe       string
	statesRisk bool // the details are a fault's, and end with its risk
	hasParked  bool // it describes the parked events
}

const (
	eventsWait  = "Events wait, and are safe for as long as the table or the log keeps them."
	noneAtRisk  = "No event is known to be at risk."
	nothingToDo = "No event is known to be at risk, and there is nothing to do."
)

// withRisk makes the first detail say whether events are at risk.
func (s summary) withRisk(in Instance) summary {
	risk := cmp.Or(s.todo.Risk, in.risk())
	if risk == "" && !s.statesRisk {
		risk = cmp.Or(s.safe, eventsWait)
	}
	if risk != "" && !slices.Contains(s.details, risk) {
		s.details = slices.Concat([]string{risk}, s.details)
	}
	return s
}

// risk returns the gravest danger to events that the instance knows of, whatever its state, or "".
func (in Instance) risk() string {
	switch {
	case in.unpublished().any():
		return "Events are at risk: the table has the only copy of the unpublished rows, so do not delete them."
	case in.Missing != nil:
		return cmp.Or(in.Missing.Risk, "Events are at risk until they are published again.")
	case in.logExpires():
		return "Events are at risk: once the database has deleted its log, the table has their only copy, so do not delete its rows."
	case in.uncapturedCause() != "" && !in.captureUnknown() && in.State != pipeline.Recovering:
		return uncapturedRisk
	}
	return ""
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
	return summary{headline: "Starting.", details: []string{"It is connecting, and opening the database's log. There is nothing to do yet."}}
}

func summarizeStandby(in Instance) summary {
	if database.IsBorrower(in.Holder) {
		return summary{
			headline: "Standing by while `outboxd recover` publishes missing events.",
			details: sentences("This instance waits for "+in.Holder,
				"Publishing continues by itself when that command ends", in.takeoverCause()),
		}
	}
	if f := fault.As(in.TakeoverErr); f != nil {
		active := cmp.Or(in.Holder, "the active instance")
		if in.Active != nil {
			active = "the active instance " + in.Active.String()
		}
		return summary{
			headline: "This instance is a standby, but could not publish if it took over.",
			safe:     "That puts no events at risk, but do not stop " + active + ".",
			details:  faultDetails(f),
			todo:     f.Fix.Advice(),
		}
	}
	s := summary{
		headline: "This instance is a standby, and another one is active.",
		safe:     "Only the active instance knows whether events are delayed, parked or at risk.",
		details:  sentences(in.takeoverCause()),
	}
	if in.Active != nil {
		s.headline = "This instance is a standby, and the active one is " + in.Active.String() + "."
	}
	return s
}

func (l Limits) summarizeRecovery(in Instance, now time.Time) summary {
	s := summary{
		headline: "Recovering a lost position: " + recoveryText(in.Recovery) + ".",
		safe:     "Events are at risk until that ends: the missed ones are published from the table, so do not delete its rows.",
		details:  sentences(in.Recovery.Cause, "Publishing continues by itself afterwards"),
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
		s.headline = fmt.Sprintf("Handing over to `outboxd recover`, with %s in flight.", plural(in.InFlightEvents, "event"))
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
			safe:     nothingLost,
			details:  sentences("Last error: " + in.SaveErr.Error()),
			todo:     kafkaFix(in.SaveErr),
		}
	case onlySavesFail:
		return summary{
			headline: "Publishing, but the checkpoint cannot be saved.",
			safe:     "No events are lost, but a crash would repeat those since the last save.",
			details: sentences("Last error: "+in.SaveErr.Error(),
				"Reading stops when OUTBOXD_CHECKPOINT_MAX_EVENTS events are unsaved."),
			todo: fault.Do(storeFix),
		}
	case schemaFault != nil:
		return summary{
			headline: "Waiting for a schema from the Schema Registry.",
			details:  faultDetails(schemaFault),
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
		if fitsHeadline(in.Blocker) {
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
		return summary{headline: logExpiry(in), details: progress.before(), todo: fault.Do("Find the cause of the delay.")}
	case in.unpublished().any():
		return in.unpublished().summary()
	case in.Standstill != nil && !in.Standstill.Partial:
		return progress
	case in.Missing != nil && in.ParkedEvents == 0: // withMissing says which
		return summary{headline: "Publishing, but some earlier events are missing from Kafka.", details: progress.before()}
	case in.ParkedEvents > 0:
		s := summarizeParked(in)
		s.details = append(s.details, progress.before()...)
		return s
	case !in.MarkedElsewhere.IsZero():
		return summary{
			headline: "Publishing, but something else marks new rows as sent.",
			safe:     "No event is lost, but if it is a poller, events are published twice and out of order.",
			details:  progress.before(fmt.Sprintf("The last such row was found %s ago.", now.Sub(in.MarkedElsewhere).Round(time.Second))),
			todo:     fault.Do("Stop the poller, and keep deployments and schedulers from starting it again."),
		}
	}
	return progress
}

func summarizeProgress(in Instance, now time.Time) summary {
	switch snapshot := in.Snapshot; {
	case in.Standstill != nil:
		return summary{headline: sentence(in.Standstill.Found), details: in.Standstill.Details, todo: in.Standstill.Advice}
	case snapshot != nil:
		return summary{
			headline: fmt.Sprintf("Publishing the initial snapshot: %d of about %d rows read.",
				snapshot.Rows, snapshot.Estimate),
			safe:    noneAtRisk,
			details: []string{fmt.Sprintf("Reading %s; the log is read afterwards.", snapshot.Table)},
		}
	case len(in.Uncaptured) > 0:
		return summary{headline: "Adding tables; the others are being published."}
	case in.CaughtUp:
		return summary{headline: caughtUp, safe: nothingToDo}
	}
	lag := in.Lag(now).Round(time.Millisecond)
	inFlight := plural(in.InFlightEvents, "event")
	return summary{headline: fmt.Sprintf("Publishing, %s behind, with %s in flight.", lag, inFlight), safe: noneAtRisk}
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

// logExpires reports whether logExpiry matters. After a position fault, the log may be lost already.
func (in Instance) logExpires() bool {
	return logExpiry(in) != "" && fault.ExitCode(in.Err) != fault.ExitPosition
}

// withLogExpiry adds to a summary that the database is about to delete unread log, and how to put that off.
func (s summary) withLogExpiry(in Instance) summary {
	if !in.logExpires() {
		return s
	}
	if expiry := logExpiry(in); s.headline != expiry {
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
		if len(step.Commands) == 0 || !slices.Contains(given, step.Commands[0]) { // the fix for a missing topic has `outboxd verify` too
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
	if !in.captureUnknown() && in.risk() != uncapturedRisk { // otherwise withRisk says it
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

// faultDetails returns what a fault says, except for its steps.
func faultDetails(f *fault.Error) []string {
	m := display.Of(f)
	return slices.Concat(sentences(m.Found), m.Details, sentences(f.Advice.Risk))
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

func fitsHeadline(clause string) bool {
	return utf8.RuneCountInString(clause) < maxCauseLength && !strings.Contains(clause, ". ")
}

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

package admin

import (
	"cmp"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/pipeline"
)

// retentionWarning is how long before the database deletes unread log the status warns of it.
const retentionWarning = 4 * time.Hour

// recoveryNote follows a fix after which the operator need do nothing more.
const recoveryNote = "Publishing then continues automatically."

// summary describes an Instance to an operator.
type summary struct {
	headline string // one short sentence; error texts and other text of unbounded length belong in detail
	detail   string
	todo     string // empty if there is nothing to do beyond the suggested commands
}

// summarize describes the instance's state. If a server is down or throttling, it names that instead of the symptoms.
func (l Limits) summarize(in Instance, now time.Time) summary {
	cause := serverCause(in, now)
	switch {
	case in.Paused != nil:
		return summarizePaused(in)
	case in.State == pipeline.Active && cause != nil:
		return summary{headline: cause.headline, detail: sentences(cause.detail, logExpiry(in)), todo: cause.todo}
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
		return summary{headline: "Starting.", detail: sentences(waitText(in, now))}
	}
	return summary{headline: "Starting.", detail: "Acquiring the lease and opening the database's log."}
}

func summarizeStandby(in Instance) summary {
	if f := fault.As(in.TakeoverErr); f != nil {
		return summary{
			headline: "Standing by, but could not publish if it took over.",
			detail:   sentences(f.Found, "Nothing is lost. Do not stop "+cmp.Or(in.Holder, "the active instance")),
			todo:     f.Fix,
		}
	}
	return summary{
		headline: "Standing by while another instance is active.",
		detail: sentences("This instance takes over when "+cmp.Or(in.Holder, "the active one")+" stops",
			in.takeoverCause()),
	}
}

func (l Limits) summarizeRecovery(in Instance, now time.Time) summary {
	s := summary{
		headline: "Recovering a lost position: " + recoveryText(in.Recovery) + ".",
		detail: sentences(in.Recovery.Cause,
			"The missed events are published from the table, so do not delete its rows."),
	}
	switch {
	case in.KafkaOutage != nil:
		s.todo = sentences("Kafka is unreachable", brokersFix, recoveryNote)
	case l.recoveryStalled(in, now):
		s.todo = fmt.Sprintf("This step has not advanced for %s. "+
			"Look for a long transaction or query in the database, and for warnings in the log.",
			now.Sub(in.Recovery.AdvancedAt).Round(time.Second))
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
	if wait := cmp.Or(blockerText(in), waitText(in, now)); wait != "" {
		s.detail = sentences(wait, waitEnds)
		s.todo = sentences(in.BlockerFix)
	}
	if cause != nil {
		s.detail = sentences(cause.reason(), waitEnds)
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
		detail:   sentences(who, "Nothing is read or published, even after a restart.", in.PauseWarning, lastError),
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
			detail:   sentences(stalled.reason),
			todo:     stalled.fix,
		}
	case onlySavesFail && unreachable(in.SaveErr):
		return summary{
			headline: sentences(checkpointBrokerDown),
			detail:   sentences(nothingLost, "Last error: "+in.SaveErr.Error()),
			todo:     brokersFix,
		}
	case onlySavesFail:
		return summary{
			headline: "Publishing, but the checkpoint cannot be saved.",
			detail: sentences("Last error: "+in.SaveErr.Error(),
				"Reading stops when OUTBOXD_CHECKPOINT_MAX_EVENTS events are unsaved."),
			todo: "Fix the checkpoint store.",
		}
	case schemaFault != nil:
		return summary{
			headline: "Waiting for a schema from the Schema Registry.",
			detail:   sentences(schemaFault.Found),
			todo:     sentences(schemaFault.Fix, recoveryNote),
		}
	case in.SourceWait != nil:
		return summary{
			headline: "Waiting for " + in.SourceWait.For + ".",
			todo:     sentences(in.SourceWait.Fix, recoveryNote),
		}
	case in.Blocker != "":
		headline := fmt.Sprintf("Waiting for the sink to accept %s.", plural(in.InFlightEvents, "event"))
		if in.InFlightEvents == 0 && in.Wait != nil { // a commit
			headline = "Waiting for " + in.Wait.For + "."
		}
		return summary{
			headline: headline,
			detail:   sentences(in.Blocker),
			todo:     sentences(in.BlockerFix, recoveryNote),
		}
	}
	return summarizePublishing(in, now)
}

// summarizePublishing describes an instance that is making progress. A risk to the data takes the headline.
func summarizePublishing(in Instance, now time.Time) summary {
	progress := summarizeProgress(in, now)
	if in.Wait != nil {
		progress = summary{
			headline: "Waiting for " + in.Wait.For + ".",
			detail:   sentences(fmt.Sprintf("That has taken %s so far", now.Sub(in.Wait.Since).Round(time.Second)), progress.headline, progress.detail),
		}
	}
	switch {
	case logExpiry(in) != "":
		return summary{
			headline: logExpiry(in),
			detail:   sentences(progress.headline, progress.detail),
			todo: "Find the cause of the delay, or raise the database's retention limit. " +
				"See docs/operate/runbooks.md#lag-is-growing.",
		}
	case in.unpublished().any():
		return in.unpublished().summary()
	case in.ParkedEvents > 0:
		const why = "An event is parked if it was rejected, follows a rejected event of its aggregate, or has no topic yet."
		return summary{
			headline: fmt.Sprintf("Publishing, with %s parked.", plural(in.ParkedEvents, "event")),
			detail:   sentences(why, progress.headline, progress.detail),
		}
	}
	return progress
}

func summarizeProgress(in Instance, now time.Time) summary {
	switch snapshot := in.Snapshot; {
	case snapshot != nil:
		return summary{
			headline: fmt.Sprintf("Publishing the initial snapshot: %d of about %d rows read.",
				snapshot.Rows, snapshot.Estimate),
			detail: fmt.Sprintf("Reading %s; the log is read afterwards.", snapshot.Table),
		}
	case len(in.Uncaptured) > 0:
		return summary{headline: "Adding tables; the others are being published."}
	case in.CaughtUp:
		return summary{headline: "Caught up with the database."}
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

const uncapturedRisk = "An event that is written now can be lost, above all if the application deletes its row."

// withUncaptured adds to a summary what is not captured, and what ends that.
func (s summary) withUncaptured(in Instance) summary {
	cause := in.uncapturedCause()
	// The problems of tenants are reported elsewhere, and say more.
	if cause == "" || len(in.Tenants) > 0 {
		return s
	}
	s.detail = sentences(s.detail, cause, uncapturedRisk)
	switch {
	case s.todo != "", in.State == pipeline.Recovering: // there is advice already, or the recovery will end it
	case in.PositionErr != nil:
		s.todo = "If this lasts, run `outboxd check`."
	case in.State == pipeline.Standby:
		s.todo = "Restart the other instances with this OUTBOXD_TABLES. " +
			"Then run `outboxd verify --wait` before the application uses the new tables."
	case in.State == pipeline.Paused:
		s.todo = "Run `outboxd resume`, and wait until outboxd is ready before the application uses the new tables."
	default:
		s.todo = "Wait until outboxd is ready before the application uses the new tables. " +
			"If this lasts, the log names the transaction or the slot that it waits for."
	}
	return s
}

// sentences joins the non-empty parts on one line, each capitalized and ending with a period.
func sentences(parts ...string) string {
	var out []string
	for _, part := range parts {
		// A part such as "kafka-topics.sh --create …" is a command, which a capital or a period would break.
		if tool, _, _ := strings.Cut(part, " "); strings.HasSuffix(tool, ".sh") {
			part = "Run `" + part + "`"
		}
		part = strings.TrimRight(oneLine(part), ".")
		if part != "" {
			first, size := utf8.DecodeRuneInString(part)
			out = append(out, string(unicode.ToUpper(first))+part[size:]+".")
		}
	}
	return strings.Join(out, " ")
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

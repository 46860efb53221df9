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

const recoveryNote = "Publishing then continues automatically."

// summary describes an Instance to an operator.
type summary struct {
	headline string // one short sentence; error texts and other text of unbounded length belong in detail
	detail   string
	todo     string // empty if there is nothing to do beyond the suggested commands
}

func (l Limits) summarize(in Instance, now time.Time) summary {
	cause := serverCause(in, now)
	switch {
	case in.Paused != nil:
		return summarizePaused(in)
	case in.State == pipeline.Active && cause != nil:
		return summary{cause.headline, sentences(cause.detail, logExpiry(in)), cause.todo}
	case in.State == pipeline.Active:
		return summarizeActive(in, l.stall(in, now), now)
	case in.State == pipeline.Recovering:
		return l.summarizeRecovery(in, now)
	case in.State == pipeline.Standby:
		return summary{"Standing by while another instance is active.", "This instance takes over when " + cmp.Or(in.Holder, "the active one") + " stops.", ""}
	case in.State == pipeline.Draining:
		s := summary{headline: fmt.Sprintf("Stopping, with %s in flight.", plural(in.InFlightEvents, "event"))}
		if in.Blocker != "" {
			s.detail, s.todo = sentences(blockerText(in), "The wait ends after OUTBOXD_DRAIN_TIMEOUT."), sentences(in.BlockerFix)
		}
		if cause != nil {
			s.detail = sentences(cause.reason(), "The wait ends after OUTBOXD_DRAIN_TIMEOUT.")
		}
		return s
	case cause != nil:
		return *cause
	case in.Err != nil:
		return summarizeFailure(in, now)
	case in.State == pipeline.Stopped:
		return summary{headline: "Stopped on request."}
	}
	return summary{"Starting.", "Acquiring the lease and opening the database's log.", ""}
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
	return summary{"Publishing is paused.", sentences(who, "Nothing is read or published, even after a restart.", in.PauseWarning, lastError), ""}
}

func summarizeActive(in Instance, stalled *stall, now time.Time) summary {
	switch schema := fault.As(in.SchemaErr); {
	case stalled != nil:
		return summary{"Publishing is stalled: " + stalled.cause + ".", sentences(stalled.reason), stalled.fix}
	case in.Blocker == "" && unreachable(in.SaveErr):
		return summary{sentences(checkpointBrokerDown), sentences(nothingLost, "Last error: "+in.SaveErr.Error()), brokersFix}
	case in.SaveErr != nil && in.Blocker == "": // otherwise the sink is not publishing, and its blocker may be why saves fail
		return summary{
			"Publishing, but the checkpoint cannot be saved.",
			sentences("Last error: "+in.SaveErr.Error(), "Reading stops when OUTBOXD_CHECKPOINT_MAX_EVENTS events are unsaved."), "Fix the checkpoint store.",
		}
	case schema != nil:
		return summary{"Waiting for a schema from the Schema Registry.", sentences(schema.Found), sentences(schema.Fix, recoveryNote)}
	case in.SourceWait != nil:
		return summary{"Waiting for " + in.SourceWait.For + ".", "", sentences(in.SourceWait.Fix, recoveryNote)}
	case in.Blocker != "":
		return summary{fmt.Sprintf("Waiting for the sink to accept %s.", plural(in.InFlightEvents, "event")), sentences(in.Blocker), sentences(in.BlockerFix, recoveryNote)}
	}
	progress := summary{headline: fmt.Sprintf("Publishing, %s behind, with %s in flight.", in.Lag(now).Round(time.Millisecond), plural(in.InFlightEvents, "event"))}
	switch s := in.Snapshot; {
	case s != nil:
		progress.headline = fmt.Sprintf("Publishing the initial snapshot: %d of about %d rows read.", s.Rows, s.Estimate)
		progress.detail = fmt.Sprintf("Reading %s; the log is read afterwards.", s.Table)
	case len(in.Uncaptured) > 0:
		progress.headline = "Adding tables; the others are being published."
	case in.CaughtUp:
		progress.headline = "Caught up with the database."
	}
	switch {
	case logExpiry(in) != "":
		return summary{
			logExpiry(in), sentences(progress.headline, progress.detail),
			"Find the cause of the delay, or raise the database's retention limit. See docs/operate/runbooks.md#lag-is-growing.",
		}
	case in.unpublished().any():
		return in.unpublished().summary()
	case in.ParkedEvents > 0:
		return summary{
			fmt.Sprintf("Publishing, with %s parked.", plural(in.ParkedEvents, "event")),
			sentences("An event is parked if it was rejected, follows a rejected event of its aggregate, or has no topic yet.", progress.headline, progress.detail), "",
		}
	}
	return progress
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

// sentences joins the non-empty parts on one line, each capitalized and ending with a period.
func sentences(parts ...string) string {
	var out []string
	for _, part := range parts {
		if tool, _, _ := strings.Cut(part, " "); strings.HasSuffix(tool, ".sh") { // a capital or a period would break the command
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

package recovery

import (
	"context"
	"strings"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

// Options holds the options of Run.
type Options struct {
	Choices
	Yes    bool // no confirmation is needed, so a suggested command does not ask for one either
	DryRun bool
	Reason string // for the audit log
	Dir    string // for temporary files; by default the system's

	// Confirm is called with the plan before anything is changed. An error ends the recovery.
	Confirm func(*Report) error
	// HolderDiffers is check.HolderDiffers. It may be nil.
	HolderDiffers func(context.Context, *config.Config, database.Checker) (string, error)
	// AwaitsTopics is called when the command begins to wait for someone to create topics.
	AwaitsTopics func(fault.Advice)
	Progress     func(what string, done, total int64)
	// Publish runs an engine on the source until the saved position is no longer an intent. It passes the number of
	// delivered events to progress. The command passes app.PublishRecovery, which is in a higher layer.
	Publish func(ctx context.Context, from database.Source, store checkpoint.Store, progress func(delivered int64)) error
}

// The steps of a recovery, which Options.Progress receives as its first argument. The steps that have nothing to count,
// such as the diagnosis, are reported only by an automatic recovery.
const (
	StepDiagnosis = "diagnosis"
	StepRows      = "rows"
	StepLogRows   = "rows in the log"
	StepRecords   = collect.Records
	StepSlot      = "slot"
	StepPublished = "published"
)

// Choices are an operator's answers to the questions that a recovery may raise.
type Choices struct {
	// Since, if not zero, is a time before the lost part of the log. The doubtful rows created from then on are
	// published.
	Since time.Time
	// AllMissing publishes all doubtful rows, and those that were left out at the start or by an earlier recovery.
	AllMissing bool
	// AcceptGapReason is the operator's reason for proceeding although events may be lost, or "".
	AcceptGapReason string
	AllowReorder    bool
	NewServer       bool // the checkpoint is another server's because the database was moved
}

// requestsEarlierRows reports whether the operator asks for rows that may precede the lost position.
func (c *Choices) requestsEarlierRows() bool { return c.AllMissing || !c.Since.IsZero() }

// omitsOlderRows reports whether Since is set, and is later than the Unix epoch, which selects every row.
func (c *Choices) omitsOlderRows() bool { return c.Since.After(unixEpoch) }

// unixEpoch is the value of --since that selects every row, even in a table without a creation time.
var unixEpoch = time.Unix(0, 0).UTC()

// SinceFor returns a value for --since that includes a row created at t, in whatever time zone it was written.
func SinceFor(t time.Time) time.Time {
	const day = 24 * time.Hour
	if since := t.Add(-creation.ZoneMargin).UTC().Truncate(day); since.After(unixEpoch) {
		return since
	}
	return unixEpoch
}

// commandWith returns the command line that repeats this recovery with other choices.
func (o *Options) commandWith(c Choices) string {
	words := []string{"outboxd", "recover"}
	add := func(set bool, flag ...string) {
		if set {
			words = append(words, flag...)
		}
	}
	add(c.NewServer, "--new-server")
	add(!c.Since.IsZero(), "--since", c.Since.UTC().Format(time.RFC3339Nano))
	add(c.AllMissing, "--all-missing")
	add(c.AcceptGapReason != "", "--accept-gap", cmdline.ShellQuote(c.AcceptGapReason))
	add(c.AllowReorder, "--allow-reorder")
	add(o.Reason != "", "--reason", cmdline.ShellQuote(o.Reason))
	add(o.Dir != "", "--temp-dir", cmdline.ShellQuote(o.Dir))
	add(o.Yes, "--yes")
	return strings.Join(words, " ")
}

// auditReason returns the operator's reason, followed by the choices that the recovery rests on.
func (o *Options) auditReason() string {
	var parts []string
	addIf := func(set bool, text string) {
		if set {
			parts = append(parts, text)
		}
	}
	addIf(o.Reason != "", o.Reason)
	addIf(o.AcceptGapReason != "", "accepted a gap: "+o.AcceptGapReason)
	addIf(!o.Since.IsZero(), "--since "+o.Since.UTC().Format(time.RFC3339))
	addIf(o.AllMissing, "--all-missing")
	addIf(o.AllowReorder, "--allow-reorder")
	addIf(o.NewServer, "--new-server")
	return strings.Join(parts, "; ")
}

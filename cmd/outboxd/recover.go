package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/recovery"
	"github.com/outboxd/outboxd/internal/accounting/reusedids"
	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/ops/check"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source/database"
)

func newRecoverCommand(p *process) *cobra.Command {
	var o recovery.Options
	var since string
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Continue after a lost position, and publish the events that were missed",
		Long: `Continue after a lost position. It compares the outbox tables and any readable
log with Kafka, shows the gap, takes a new position, and publishes the missing
events in order with their original ids. The application can keep writing, and
the instances can keep running: the active one lends its lease, and publishing
pauses until the command ends. If interrupted, run it again.

If the position is valid but events may be missing from Kafka, run
"outboxd verify", which prints the recovery that publishes them.

TIME is a timestamp such as 2026-11-30T12:00:00Z, or an age such as 2h.`,
		Example: `  outboxd recover --dry-run
  outboxd recover --yes
  outboxd recover --since 2d --reason 'slot was invalidated'`,
		PreRunE: func(cmd *cobra.Command, _ []string) (err error) {
			o.Since, err = parseTime(since, time.Now())
			if err != nil {
				return usageError("recover: --since %v", err)
			}
			if cmd.Flag("accept-gap").Changed && strings.TrimSpace(o.AcceptGapReason) == "" {
				return usageError("recover: --accept-gap needs a reason")
			}
			return nil
		},
		RunE: p.withConfig(func(ctx context.Context, _ string) error { return p.recover(ctx, o) }),
	}
	f := cmd.Flags()
	f.StringVar(&since, "since", "",
		"the gap began after `TIME`: publish every later row that is missing or unknown, and no earlier one")
	f.StringVar(&o.AcceptGapReason, "accept-gap", "",
		"publish the missing rows despite doubts, leave out the unknown ones, and record `REASON`")
	f.BoolVar(&o.AllowReorder, "allow-reorder", false, "publish an event although Kafka holds a later one of its key")
	f.BoolVar(&o.AllMissing, "all-missing", false,
		"also publish the unknown rows, and the excluded ones that were left out")
	f.BoolVar(&o.NewServer, "new-server", false, "this server replaces the one that the checkpoint belongs to")
	f.BoolVar(&o.DryRun, "dry-run", false, "show the gap and change nothing")
	f.StringVar(&o.Dir, "temp-dir", "",
		"`DIR` for temporary files, about 200 to 300 bytes per row, plus payloads that have a schema (default: the system's)")
	p.addChangeFlags(cmd)
	return cmd
}

// recover runs the recovery and prints its result. The plan is printed once: with the question if the operator is
// asked to confirm it, and otherwise with the result.
func (p *process) recover(ctx context.Context, o recovery.Options) error {
	p.enableAuditLog()
	app.TuneMemory(p.cfg, p.log) // it often runs in an instance's container
	bar := p.newProgress()
	planShown := false
	o.Reason = p.reason
	o.Yes = p.yes
	o.Progress = bar.update
	o.HolderDiffers = check.HolderDiffers
	o.Confirm = func(plan *recovery.Report) error {
		bar.finish()
		if p.yes { // the plan is printed with the result
			return nil
		}
		planShown = true
		return p.confirmRecovery(plan)
	}
	o.AwaitsTopics = func(next fault.Advice) {
		bar.finish()
		_, _ = fmt.Fprint(escaped(p.stderr), display.Format(next.Fix)) // the fault at the end of the wait repeats it
	}
	o.Publish = func(ctx context.Context, from database.Source, store checkpoint.Store, progress func(int64)) error {
		return app.PublishRecovery(ctx, p.parts, from, store, progress, p.log)
	}

	report, err := ops.Recover(ctx, p.parts, o, p.log)
	bar.finish()
	err = spill.Explain(err, o.Dir)
	if report == nil {
		return err
	}
	text := recoveryHeadline(report, err)
	if err == nil && !report.Needed && !report.TopicsCompared {
		text += display.Format(p.addEnvFile(fault.Run("The topics were not compared with the rows. If events may be missing there, run:", "outboxd verify")).Fix)
	}
	if !planShown && !fault.Is(err, fault.CodeDecisionNeeded) { // the fix of that fault has the statements
		text += statementsText(report)
	}
	if report.Needed && !planShown {
		text += recoveryPlanText(report)
	}
	if report.Position != "" {
		text += display.Format(report.Afterwards.Fix)
	}
	return errors.Join(err, p.printResult(report, text))
}

// confirmRecovery shows the plan and asks whether to carry it out.
func (p *process) confirmRecovery(plan *recovery.Report) error {
	// With --json, stdout is reserved for the result, and stderr gets the plan only if a person reads it.
	out := p.stdout
	if p.json {
		out = p.stderr
	}
	if !p.json || p.stderrTerminal {
		if _, err := fmt.Fprint(escaped(out), recoverableText(plan)+statementsText(plan)+recoveryPlanText(plan)); err != nil {
			return fmt.Errorf("write the plan: %w", err)
		}
	}
	events := plural(plan.Rows.FromTable+plan.Rows.FromLog, "event")
	return p.requireConfirmation("recover", fmt.Sprintf("Publish %s and continue from a new position?", events))
}

// recoveryPlanText lists what a recovery publishes, what it does not, and what is in doubt.
func recoveryPlanText(r *recovery.Report) string {
	var b strings.Builder
	row := labeledRows(&b, 11)
	row("cause", "%s", r.Cause)
	if !r.CheckpointAt.IsZero() {
		row("checkpoint", "saved at %s", r.CheckpointAt.Format(time.RFC3339))
	}
	rows := r.Rows
	row("delivered", "%d", rows.Delivered)
	row("to publish", "%d: %d from the tables, %d from the log",
		rows.FromTable+rows.FromLog, rows.FromTable, rows.FromLog)
	if !rows.Oldest.IsZero() {
		row("", "created from %s to %s", rows.Oldest.Format(time.RFC3339), rows.Newest.Format(time.RFC3339))
	}

	unpublished := []struct {
		status evidence.Status
		n      int64
		why    string
	}{
		{evidence.Delivered, rows.Compacted, "compacted"},
		{evidence.Parked, rows.Parked, "in the dead-letter topic"},
		{evidence.Excluded, rows.Skipped, "skipped or dropped"},
		{evidence.Excluded, rows.LeftOut, "left out on purpose"},
		{evidence.Missing, rows.MissingBeforeSince, "created before --since, but NEVER PUBLISHED"},
		{evidence.Unknown, rows.TooOld, "created before --since"},
		{evidence.Unknown, rows.Expired, "may have expired"},
		{evidence.Unknown, rows.Unrecorded, "may have been left out on purpose"},
	}
	for _, group := range unpublished {
		if group.n > 0 {
			row("stays out", "%d %s (%s)", group.n, group.status, group.why)
		}
	}

	if n := r.Overtaken.Count; n > 0 {
		row("reordered", "%d would follow a later event of their key", n)
	}
	for _, columns := range r.Columns {
		row("columns", "%s", columns)
	}
	if r.Assumption != "" {
		row("assumption", "%s", r.Assumption)
	}
	for _, doubt := range r.Doubts {
		row("doubt", "%s", doubt)
	}
	for _, change := range r.Changes {
		row("change", "%s", change)
	}
	for _, command := range r.TopicCommands {
		row("have ready", "%s", command)
	}
	if r.Pause > 0 {
		row("pause", "publishing pauses while the instance drains, for about %s to compare again, and until the missing events are out", max(r.Pause.Round(time.Second), time.Second))
	}
	return b.String()
}

func statementsText(r *recovery.Report) string {
	if len(r.Statements) == 0 {
		return ""
	}
	return reusedids.RaiseCounters + "\n  " + strings.Join(r.Statements, "\n  ") + "\n"
}

func recoverableText(r *recovery.Report) string {
	return fmt.Sprintf("Recoverable: %s can be published.\n", plural(r.Rows.FromTable+r.Rows.FromLog, "missing event"))
}

// recoveryHeadline returns the first lines of the output. err is the recovery's result.
func recoveryHeadline(r *recovery.Report, err error) string {
	switch {
	case fault.Is(err, fault.CodeDecisionNeeded):
		return "Undecided: the recovery needs a decision. Nothing was changed.\n"
	case err != nil && r.Position != "":
		return "Incomplete: the connector has a new position, but the recovery failed at its end.\n"
	case err != nil:
		return "Not recovered: the connector cannot continue yet. Do not delete outbox rows.\n"
	case !r.Needed:
		return "Nothing to recover: `outboxd run` continues without a gap in the log.\n"
	case r.DryRun:
		return strings.TrimSuffix(recoverableText(r), "\n") + " This was a dry run: nothing was changed.\n"
	}
	text := fmt.Sprintf("Recovered: published %s; `outboxd run` continues from %s\n",
		plural(r.Published, "event"), wiring.DescribePosition(r.Position))
	if r.Vanished > 0 {
		text += fmt.Sprintf("warning: %s of the gap could not be published, having been deleted during the recovery\n", plural(r.Vanished, "row"))
	}
	if r.Parked > 0 {
		text += fmt.Sprintf("parked: %s in %s; `outboxd status` of the active instance says how to release them\n",
			plural(r.ParkedEvents, "event"), plural(r.Parked, "entry"))
	}
	return text
}

package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/internal/accounting/teardown"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops"
)

func newTeardownCommand(p *process) *cobra.Command {
	var o teardown.Options
	cmd := &cobra.Command{
		Use:   "teardown",
		Short: "Remove the connector's slot, publication and checkpoint",
		Long: `Remove the checkpoint and, on Postgres, the slot and the publication that
outboxd created. Tables, topics and dead letters are not touched. It refuses
while events are pending, parked or unknown. If interrupted, run it again.

Stop every instance first. One that is held or on standby would start over as a
new connector afterwards.`,
		Example: `  outboxd teardown --dry-run
  outboxd teardown --reason 'service retired'`,
		RunE: p.withLoader(config.LoadLenient, func(ctx context.Context, _ string) error { return p.teardown(ctx, o) }),
	}
	f := cmd.Flags()
	f.BoolVar(&o.Abandon, "abandon", false,
		"proceed although events are pending, parked or unknown; they will never be published")
	f.BoolVar(&o.KeepPublication, "keep-publication", false, "leave the Postgres publication in place")
	f.BoolVar(&o.DryRun, "dry-run", false, "show what would be removed; the connector may be running")
	p.addChangeFlags(cmd)
	return cmd
}

const restartWarning = "An instance that is held, on standby or restarted may start over as a new connector, so remove the deployment too.\n"

func (p *process) teardown(ctx context.Context, o teardown.Options) error {
	o.Progress = func(step string) {
		if !p.console { // a person reads the same in the result
			p.log.Info(step)
		}
	}
	if !p.yes {
		o.Confirm = func(r *teardown.Report) error {
			question := fmt.Sprintf("Remove connector %q?", r.Name)
			return p.requireConfirmation("teardown", teardownText(r)+restartWarning+question)
		}
	}
	p.enableAuditLog()
	o.Reason = p.reason
	report, err := ops.Teardown(ctx, p.parts, o, p.log)
	if report == nil {
		return err
	}

	// The report is printed even after an error, to show what has been removed.
	return cmp.Or(err, p.printResult(report, teardownText(report)+teardownOutcome(report, err)))
}

// teardownOutcome returns the last line of the output. err is the teardown's result.
func teardownOutcome(r *teardown.Report, err error) string {
	switch {
	case len(r.Objects) == 0:
		return fmt.Sprintf("nothing is left of connector %q\n", r.Name)
	case r.Removals() == "":
		return fmt.Sprintf("connector %q has nothing else to remove\n", r.Name)
	case r.DryRun:
		return "dry run: nothing was removed\n"
	case err == nil:
		return restartWarning
	}
	return ""
}

func teardownText(r *teardown.Report) string {
	var b strings.Builder
	row := labeledRows(&b, 11)
	if r.Resumed {
		row("resuming", "an interrupted teardown")
	}
	if undelivered := r.Undelivered(); undelivered != "" {
		row("undelivered", "%s", undelivered)
	}
	for _, o := range r.Objects {
		switch {
		case o.Removed:
			row("removed", "%s", o)
		case !o.IsKept():
			row("to remove", "%s", o)
		case o.Kind == "publication":
			row("kept", "%s: %s. If nothing else uses it: %s", o, o.KeepReason, o.DropSQL)
		default:
			row("kept", "%s: %s", o, o.KeepReason)
		}
	}
	return b.String()
}

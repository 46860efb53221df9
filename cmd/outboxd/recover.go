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
	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/ops/check"
	"github.com/outboxd/outboxd/source/database"
)

func newRecoverCommand(p *process) *cobra.Command {
	var o recovery.Options
	var since string
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Continue after a lost position, and publish the events that were missed",
		Long: `Continue after a lost slot, binlog or topic, a restore or an upgrade. It
compares the outbox tables and any readable log with Kafka, shows what is
missing, takes a new position, and publishes the missing events in order with
their original ids. The application can keep writing, and the instances can
keep running: they wait until the command ends. If interrupted, run it again.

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
		"the loss began after `TIME`: publish every later row that is missing or unknown, and no earlier one")
	f.StringVar(&o.AcceptGapReason, "accept-gap", "",
		"continue although events may be lost, leave out the unknown rows, and record `REASON`")
	f.BoolVar(&o.AllowReorder, "allow-reorder", false, "publish an event although Kafka holds a later one of its key")
	f.BoolVar(&o.AllMissing, "all-missing", false,
		"also publish the unknown rows, and the excluded ones that were left out")
	f.BoolVar(&o.NewServer, "new-server", false, "this server replaces the one that the checkpoint belongs to")
	f.BoolVar(&o.DryRun, "dry-run", false, "show the plan and change nothing")
	f.StringVar(&o.Dir, "temp-dir", "",
		"`DIR` for temporary files, about 200 to 300 bytes per row, plus payloads that have a schema (default: the system's)")
	p.addChangeFlags(cmd)
	return cmd
}

// recover runs the recovery and prints its result.
func (p *process) recover(ctx context.Context, o recovery.Options) error {
	p.enableAuditLog()
	app.TuneMemory(p.cfg, p.log) // it often runs in an instance's container
	bar := p.newProgress()
	o.Reason = p.reason
	o.Yes = p.yes
	o.Progress = bar.update
	o.HolderDiffers = check.HolderDiffers
	o.Confirm = func(plan *recovery.Report) error {
		bar.finish()
		if p.yes { // the result says what was done
			return nil
		}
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
	return errors.Join(err, p.printResult(report, p.recoveryText(report, err)))
}

// confirmRecovery shows the plan and asks whether to carry it out.
func (p *process) confirmRecovery(plan *recovery.Report) error {
	// With --json, stdout is reserved for the result, and stderr gets the plan only if a person reads it.
	out := p.stdout
	if p.json {
		out = p.stderr
	}
	if !p.json || p.stderrTerminal {
		if _, err := fmt.Fprint(escaped(out), p.planText(plan, fault.Advice{})); err != nil {
			return fmt.Errorf("write the plan: %w", err)
		}
	}
	return p.requireConfirmation("recover", "Recover now?")
}

package main

import (
	"cmp"
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/ops/check"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

func newSetupCommand(p *process) *cobra.Command {
	var o ops.SetupOptions
	var topics string
	cmd := &cobra.Command{
		Use:   "setup",
		Short: "Create the missing database objects and topics",
		Example: `  outboxd setup --dry-run
  outboxd setup --start now:YYYY-MM-DD --topics outbox.event.order,outbox.event.invoice`,
		PreRunE: func(*cobra.Command, []string) error {
			if o.Start == "" {
				return nil
			}
			if mode, _, _ := strings.Cut(o.Start, ":"); mode != "now" && mode != "snapshot" {
				return usageError("setup --start %s: expected now or snapshot", o.Start)
			}
			if _, err := source.ParseStart(o.Start); err != nil {
				return usageError("setup --start %s %v", o.Start, err)
			}
			return nil
		},
		RunE: p.withConfig(func(ctx context.Context, _ string) error {
			for topic := range strings.SplitSeq(topics, ",") {
				topic = strings.TrimSpace(topic)
				if topic != "" {
					o.Topics = append(o.Topics, topic)
				}
			}
			return p.setup(ctx, o)
		}),
	}
	f := cmd.Flags()
	f.StringVar(&o.Start, "start", "",
		"also create the slot and the first checkpoint; `MODE` is now (new rows only) or snapshot (existing rows too), and can have a last day, as in now:YYYY-MM-DD")
	f.StringVar(&topics, "topics", "", "also create these event topics, a comma-separated `LIST`")
	f.BoolVar(&o.DryRun, "dry-run", false, "print the plan without connecting to anything")
	p.addYesFlag(cmd)
	p.addJSONFlag(cmd)
	return cmd
}

func (p *process) setup(ctx context.Context, o ops.SetupOptions) error {
	p.enableAuditLog()

	// setup only creates what is missing, so a script needs no --yes.
	if p.stdinTerminal && !p.yes && !o.DryRun {
		plan, err := ops.Setup(ctx, p.parts, ops.SetupOptions{Start: o.Start, Topics: o.Topics, DryRun: true}, p.log)
		if err != nil {
			return err
		}
		question := "Create any of the following that are missing?\n  " + strings.Join(plan, "\n  ")
		if err := p.prompt(question); err != nil {
			return err
		}
	}

	o.CheckFirstStart = func(ctx context.Context, parts *wiring.Parts, db database.Database, tables []*source.Table, saved checkpoint.Checkpoint, found bool) error {
		first := check.FirstStart{Parts: parts, Tables: func() []*source.Table { return tables }}
		return first.Check(ctx, db, saved, found, p.log)
	}
	steps, err := ops.Setup(ctx, p.parts, o, p.log) // the completed steps are printed even after an error
	var text strings.Builder
	for _, step := range steps {
		text.WriteString(step + "\n")
	}
	printErr := p.printResult(steps, text.String())
	return cmp.Or(err, printErr)
}

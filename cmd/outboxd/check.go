package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/ops/check"
	"github.com/outboxd/outboxd/preflight"
)

func newCheckCommand(p *process) *cobra.Command {
	var showPayload bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check the database, Kafka and the checkpoint",
		Long: `Check that the database, Kafka and the checkpoint store are ready, and print a
fix for each problem. It changes nothing and is safe while the connector runs.

A check that passes without a caveat is only named; --json has what it found.
"outboxd help ID" explains a check.`,
		Example: `  outboxd check
  outboxd check --show-payload`,
		RunE: p.withConfig(func(ctx context.Context, _ string) error { return p.check(ctx, showPayload) }),
	}
	cmd.Flags().BoolVar(&showPayload, "show-payload", false, "include the payload in the preview of the newest row")
	p.addJSONFlag(cmd)
	return cmd
}

func (p *process) check(ctx context.Context, showPayload bool) error {
	results, err := check.Run(ctx, p.parts, showPayload, p.log)
	if err != nil {
		return err
	}
	app.TuneMemory(p.cfg, p.log) // as a start would, because CheckMemory examines the resulting limit
	if err := app.CheckMemory(p.cfg); err != nil {
		results = append(results, preflight.Failed("kafka.config", err))
	}

	if err := p.printResult(results, p.checkText(results)); err != nil {
		return err
	}
	failed := idsWithStatus(results, preflight.StatusFail)
	if len(failed) == 0 {
		return nil
	}
	err = fault.New(fault.CodeConfig, fault.ExitConfig, nil, strings.Join(failed, ", ")+" did not pass",
		fault.Run("Apply the fixes above, then run:", "outboxd check"))
	if p.console && p.stdoutTerminal && !p.json { // the verdict has said so
		return shownFault{err}
	}
	return err
}

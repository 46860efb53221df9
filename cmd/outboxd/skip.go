package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/server/control"
)

func newSkipCommand(p *process) *cobra.Command {
	var id string
	cmd := &cobra.Command{
		Use:   "skip --id ID",
		Short: "Skip the rejected event that stopped publishing",
		Long: `Skip the rejected event that stopped publishing. That event is never published;
later events of its aggregate are.

With OUTBOXD_HTTP_TOKEN the command goes to the running instance. Otherwise, or
if none is running, the decision is saved in the checkpoint.`,
		Example: `  outboxd skip --id 753 --reason 'sent by hand'`,
		Args:    p.idIsNoOperand("To skip an event, run:", func(id string) string { return "outboxd skip --id " + id + " --reason TEXT" }),
		PreRunE: requireFlag(&id, "skip: --id ID is required"),
		RunE:    p.withConfig(func(ctx context.Context, _ string) error { return p.skip(ctx, id) }),
	}
	cmd.Flags().StringVar(&id, "id", "", "the event's `ID`, as shown by status, checkpoint show and the last log line")
	p.addChangeFlags(cmd)
	return cmd
}

func (p *process) skip(ctx context.Context, id string) error {
	question := fmt.Sprintf("Skip event %q? It will never be published; later events of its aggregate will be.", id)
	if err := p.requireConfirmation("skip", question); err != nil {
		return err
	}

	// Try the running instance first. Only if there is none is the checkpoint edited directly.
	if p.cfg.HTTPToken != nil && p.cfg.HTTPAddr != "" {
		var r control.CommandResult
		err := p.client().post(ctx, "skip", p.reason, control.SkipArguments{ID: id}, &r)
		if err == nil {
			return p.printResult(r, fmt.Sprintf("event %q is excluded (skipped); the running instance is %s\n", id, r.State))
		}
		if !errors.Is(err, errNoInstance) {
			return err
		}
	}
	return p.skipInCheckpoint(ctx, id)
}

// skipInCheckpoint takes the lease and saves the decision for the next start or retry.
func (p *process) skipInCheckpoint(ctx context.Context, id string) error {
	r, err := p.editor(p.reason).SkipEvent(ctx, id)
	if fault.Is(err, fault.CodeLeaseHeld) {
		held := *fault.As(err)
		held.SetFix(
			fault.Do("Send the command to the running instance: set its OUTBOXD_HTTP_ADDR, and the same OUTBOXD_HTTP_TOKEN for both."),
			fault.Do("Or stop every instance first."))
		return &held
	}
	if err != nil {
		return err
	}

	if r.Behind != "" { // publishing stopped at an entry of the log, not at a row
		const format = "saved in the checkpoint: log entry %s (%s, %s) will be skipped at the next start\n"
		return p.printResult(r, fmt.Sprintf(format, r.ID, cmp.Or(r.Table, "unknown table"), r.Reason))
	}
	const format = "saved in the checkpoint: event %q of %s (row %d of transaction %s) will be excluded (skipped) at the next start or retry\n"
	return p.printResult(r, fmt.Sprintf(format, r.ID, r.Table, r.Row, r.Tx))
}

package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/server/control"
)

func newPauseCommand(p *process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "pause",
		Short: "Stop publishing until resume",
		Long: `Wait for the events in flight, save the checkpoint, and publish nothing until
"outboxd resume". The pause survives a restart, and the database must retain
its log meanwhile. Needs OUTBOXD_HTTP_TOKEN.`,
		Example: `  outboxd pause --reason 'Kafka upgrade'`,
		RunE: p.withInstance(func(ctx context.Context, _ string) error {
			return p.changeState(ctx, "pause", "Pause %s? Nothing will be published until outboxd resume, even after a restart.")
		}),
	}
	p.addChangeFlags(cmd)
	return cmd
}

// changeState sends the action, pause or resume, to the running instance and prints what was done. question is
// the prompt for confirmation, with %s for the connector's name.
func (p *process) changeState(ctx context.Context, action, question string) error {
	connector := strconv.Quote(p.cfg.Name)
	if p.cfg.Name == "" {
		connector = "the connector at " + p.cfg.HTTPAddr
	}
	if err := p.requireConfirmation(action, fmt.Sprintf(question, connector)); err != nil {
		return err
	}
	var r control.CommandResult
	if err := p.client().post(ctx, action, p.reason, struct{}{}, &r); err != nil {
		return err
	}
	return p.printResult(r, p.changedStateText(action, r))
}

func (p *process) changedStateText(action string, r control.CommandResult) string {
	done, next := []string{"Resumed " + r.Name + "."}, fault.Run("To see whether it is publishing again, run:", "outboxd status")
	switch {
	case action == "pause":
		done = []string{r.Name + " is paused, and publishes nothing, even after a restart."}
		next = fault.Run("To continue publishing, run:", "outboxd resume")
	case r.State == "active":
		done, next = []string{"Resumed " + r.Name + ", which is publishing again."}, fault.Advice{}
	}
	if r.Note != "" {
		done = append(done, r.Note)
	}
	return display.Wrap(done...) + display.Format(p.addEnvFile(next).Fix)
}

func newResumeCommand(p *process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "resume",
		Short: "End a pause, or retry now after an error",
		Long: `End a pause, or make an instance that is held by an error retry now. Changed
variables need a restart. Needs OUTBOXD_HTTP_TOKEN.`,
		Example: `  outboxd resume --yes`,
		RunE: p.withInstance(func(ctx context.Context, _ string) error {
			return p.changeState(ctx, "resume", "Resume %s?")
		}),
	}
	p.addChangeFlags(cmd)
	return cmd
}

package main

import (
	"context"

	"github.com/spf13/cobra"
)

func newResumeCommand(p *process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "resume",
		Short: "End a pause, or retry now after an error",
		Long: `End a pause, or make an instance that is held by an error retry now. Changed
variables need a restart. Needs OUTBOXD_HTTP_TOKEN.`,
		Example: `  outboxd resume --yes`,
		RunE:    p.withConfig(func(ctx context.Context, _ string) error { return p.changeState(ctx, "resume", "Resume %q?") }),
	}
	p.addChangeFlags(cmd)
	return cmd
}

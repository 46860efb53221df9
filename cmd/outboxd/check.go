package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/preflight"
)

func newCheckCommand(p *process) *cobra.Command {
	var showPayload bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check the database, Kafka and the checkpoint",
		Long: `Check that the database, Kafka and the checkpoint store are ready, and print a
fix for each problem. It changes nothing and is safe while the connector runs.`,
		Example: `  outboxd check
  outboxd check --show-payload`,
		RunE: p.withConfig(func(ctx context.Context, _ string) error { return p.check(ctx, showPayload) }),
	}
	cmd.Flags().BoolVar(&showPayload, "show-payload", false, "include the payload in the preview of the newest row")
	p.addJSONFlag(cmd)
	return cmd
}

func (p *process) check(ctx context.Context, showPayload bool) error {
	results, err := ops.Check(ctx, p.cfg, showPayload, p.log)
	if err != nil {
		return err
	}
	app.TuneMemory(p.cfg, p.log) // as a start would, because CheckMemory examines the resulting limit
	if err := app.CheckMemory(p.cfg); err != nil {
		results = append(results, preflight.Failed("kafka.config", err))
	}

	var text strings.Builder
	var failed []string
	for _, r := range results {
		fmt.Fprintf(&text, "%-4s %-22s %s\n", r.Status, r.ID, r.Found)
		for _, fix := range r.Fix {
			text.WriteString(fixText(r.Status, fix))
		}
		if r.Status == preflight.Fail {
			failed = append(failed, r.ID)
		}
	}
	if err := p.printResult(results, p.withEnvFile(text.String())); err != nil {
		return err
	}
	if len(failed) == 0 {
		return nil
	}
	return fault.Config(fault.CodeConfig, "Apply the fixes above, then run `outboxd check`.", nil,
		"%s did not pass", strings.Join(failed, ", "))
}

// fixText returns a fix with a line for each sentence, and an indented one for each command, so that it can be pasted.
// If the check passed, its fix is labeled as a tip.
func fixText(status preflight.Status, fix string) string {
	label := "fix: "
	if status == preflight.OK {
		label = "tip: "
	}

	// Some checks give just a command as their fix. message.Steps recognizes outboxd's commands only in backticks,
	// because a sentence can begin with "outboxd" too.
	if strings.HasPrefix(fix, "outboxd ") && !strings.HasSuffix(fix, ".") {
		fix = "`" + fix + "`"
	}

	var lines []string
	for _, step := range message.Steps(fix) {
		lines = append(lines, cmp.Or(step.Text, "Run:"))
		for _, command := range step.Commands {
			lines = append(lines, "  "+command)
		}
	}
	// The label is aligned with the check's id, and later lines with the text after the label.
	return "     " + label + strings.Join(lines, "\n          ") + "\n"
}

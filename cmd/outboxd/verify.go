package main

import (
	"cmp"
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/internal/delivery/verify"
)

// verifyOptions holds the flags of `outboxd verify`. Most are stored directly in verify.Options.
type verifyOptions struct {
	verify.Options
	since, until, table, out string
	allowDuplicates          bool
	wait                     waitFlag
}

func newVerifyCommand(p *process) *cobra.Command {
	var o verifyOptions
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Compare the outbox table with the records in Kafka",
		Long: `Compare the rows of the outbox table with the records in Kafka, and report
missing, altered, reordered and duplicate events. With --against, compare the
topics of two relays instead. The first line is the verdict. The exit code is 1
if there are differences, or if an event can be neither found nor accounted for.

TIME is a timestamp such as 2026-11-30T12:00:00Z, or an age such as 2h.`,
		Example: `  outboxd verify --since 2h
  outboxd verify --wait=10m --allow-repeats --out differences.jsonl`,
		PreRunE: func(*cobra.Command, []string) error {
			if o.wait.on && o.Against != "" {
				return usageError("verify: --wait waits for rows and cannot be combined with --against")
			}
			return nil
		},
		RunE: p.withConfig(func(ctx context.Context, _ string) error { return p.verify(ctx, o) }),
	}
	f := cmd.Flags()
	f.StringVar(&o.since, "since", "", "only rows created at or after `TIME`")
	f.StringVar(&o.until, "until", "", "only rows created before `TIME`")
	f.StringVar(&o.FromID, "from-id", "", "only rows with this `ID` or a higher one")
	f.StringVar(&o.ToID, "to-id", "", "only rows with this `ID` or a lower one")
	f.StringVar(&o.table, "table", "", "only this `TABLE` of OUTBOXD_TABLES, by name or alias")
	f.StringVar(&o.ID, "id", "", "`LOCATION` of the event id in a record: header:NAME or json:$.path")
	f.StringVar(&o.Against, "against", "", "compare with another relay's topics, whose names have this `PREFIX`")
	f.StringVar(&o.DeadLetter, "dead-letter", "", "`TOPIC` of parked events (default: OUTBOXD_DEAD_LETTER_TOPIC)")
	f.BoolVar(&o.allowDuplicates, "allow-repeats", false, "accept duplicates, which at-least-once delivery permits")
	f.StringVar(&o.out, "out", "", "write every finding to `FILE` as JSON lines")
	f.StringVar(&o.Dir, "temp-dir", "",
		"`DIR` for temporary files, about 150 bytes per event, plus payloads that have a schema (default: the system's)")
	f.Var(&o.wait, "wait",
		"wait until the checkpoint has passed every committed event, and fail if it has not after `DURATION`")
	f.Lookup("wait").NoOptDefVal = defaultWait.String()
	p.addJSONFlag(cmd)
	return cmd
}

func (p *process) verify(ctx context.Context, o verifyOptions) (err error) {
	o.DeadLetter = cmp.Or(o.DeadLetter, p.cfg.DeadLetterTopic)
	now := time.Now()
	o.Since, err = parseTime(o.since, now)
	if err != nil {
		return usageError("verify: --since %v", err)
	}
	o.Until, err = parseTime(o.until, now)
	if err != nil {
		return usageError("verify: --until %v", err)
	}
	if o.table != "" {
		p.cfg, err = p.cfg.WithTable(o.table)
		if err != nil {
			return usageError("verify: --table %v", err)
		}
	}

	found := &examples{path: o.out} // keeps the first findings for display, and writes all of them to --out
	bar := p.newProgress()
	o.Example = found.add
	o.Progress = bar.update
	report, err := p.compare(ctx, o.Options, o.wait, found)
	bar.finish()
	if err != nil {
		return err
	}

	// The report is printed even if the verification has failed. failure then determines the exit code.
	headline, failure := summarizeReport(report, o)
	text := headline + "\n" + verifyText(report, found.shown(), o.out)
	if err := p.printResult(map[string]any{"report": report, "examples": found.shown()}, text); err != nil {
		return err
	}
	return failure
}

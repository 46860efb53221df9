package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/internal/accounting/verify"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops"
)

// verifyOptions holds the flags of `outboxd verify`. Most are stored directly in verify.Options.
type verifyOptions struct {
	verify.Options
	since, until, table, out string
	allowDuplicates          bool
	wait                     waitFlag

	// These are for the output.
	addEnvFile func(fault.Advice) fault.Advice
	// mayHideUpdates is set if a Postgres publication of inserts could explain altered records.
	mayHideUpdates bool
}

func newVerifyCommand(p *process) *cobra.Command {
	var o verifyOptions
	const toAskAboutOne = "To ask about one event, run:"
	askAboutOne := func(id string) string { return "outboxd verify --from-id " + id + " --to-id " + id }
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Compare the outbox table with the records in Kafka",
		Long: `Compare the rows of the outbox table with the records in Kafka, and report
missing, altered, reordered and duplicate events. With --against, compare the
topics of two relays instead. The first line is the verdict. The exit code is 1
if there are differences, or if the status of an event is unknown.

To ask whether one event went out, pass its id to both --from-id and --to-id.
An id without a row is no failure. --aggregate and --where answer the same
question for each row that they select.

TIME is a timestamp such as 2026-11-30T12:00:00Z, or an age such as 2h.`,
		Example: `  outboxd verify --since 2h
  outboxd verify --from-id 42 --to-id 42
  outboxd verify --aggregate order-42 --json
  outboxd verify --wait=10m --allow-repeats --out differences.jsonl`,
		Args: p.idIsNoOperand(toAskAboutOne, askAboutOne),
		PreRunE: func(cmd *cobra.Command, _ []string) error {
			if err := refuseEmpty(cmd, "aggregate", "where"); err != nil {
				return err
			}
			if o.wait.on && o.Against != "" {
				return usageError("verify: --wait waits for rows and cannot be combined with --against")
			}
			if _, err := compare.ParseID(o.ID); o.ID != "" && err != nil && !strings.HasPrefix(o.ID, "json:") {
				fix := fault.Run(toAskAboutOne, askAboutOne(cmdline.ShellWord(o.ID)))
				return usageErrorWith(p.addEnvFile(fix), "verify: --id says where records have their id, and %q %v", o.ID, err)
			}
			return nil
		},
		RunE: p.withLoader(config.LoadLenient, func(ctx context.Context, _ string) error { return p.verify(ctx, o) }),
	}
	f := cmd.Flags()
	f.StringVar(&o.since, "since", "", "only rows created at or after `TIME`")
	f.StringVar(&o.until, "until", "", "only rows created before `TIME`")
	f.StringVar(&o.FromID, "from-id", "", "only rows with this `ID` or a higher one")
	f.StringVar(&o.ToID, "to-id", "", "only rows with this `ID` or a lower one")
	addSelectionFlags(cmd, &o.Aggregates, &o.Where)
	f.StringVar(&o.table, "table", "", "only this `TABLE` of OUTBOXD_TABLES, by name or alias")
	f.StringVar(&o.ID, "id", "", "`LOCATION` of the event id in a record: header:NAME or json:$.path")
	f.StringVar(&o.Against, "against", "", "compare with another relay's topics, whose names have this `PREFIX`")
	f.StringVar(&o.DeadLetter, "dead-letter", "", "`TOPIC` of parked events (default: OUTBOXD_DEAD_LETTER_TOPIC)")
	f.BoolVar(&o.allowDuplicates, "allow-repeats", false, "accept duplicates, which at-least-once delivery permits")
	f.StringVar(&o.out, "out", "", "write every finding to `FILE` as JSON lines")
	f.StringVar(&o.Dir, "temp-dir", "",
		"`DIR` for temporary files, about 200 to 300 bytes per event, plus payloads that have a schema (default: the system's)")
	f.Var(&o.wait, "wait",
		"wait until the checkpoint has passed every committed event, and fail if it has not after `DURATION`")
	f.Lookup("wait").NoOptDefVal = defaultWait.String()
	p.addJSONFlag(cmd)
	return cmd
}

func (p *process) verify(ctx context.Context, o verifyOptions) (err error) {
	o.DeadLetter = cmp.Or(o.DeadLetter, p.cfg.DeadLetterTopic)
	o.mayHideUpdates = o.Against == "" && !p.cfg.Source.MySQL() && !p.cfg.IgnoresUpdates()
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
		p.parts = p.parts.For(p.cfg)
	}

	found := &examples{path: o.out}
	bar := p.newProgress()
	o.Example = found.add
	o.Progress = bar.update
	var answers []verify.Answer
	o.Answers = func(latest []verify.Answer) { answers = latest }
	report, err := p.compare(ctx, o.Options, o.wait, found)
	bar.finish()
	if err != nil {
		return spill.Explain(err, o.Dir)
	}

	// The report is printed even if the verification has failed. failure then determines the exit code.
	o.addEnvFile = p.addEnvFile
	text, failure := verifyText(report, answers, found.first, o)
	if o.SelectsByValue() && len(answers) == 0 && report.Events > 0 {
		p.log.Warn("too many rows are selected to list each event", zap.Int("at_most", verify.MaxListed),
			zap.String("fix", "Select fewer, as with --since, --until or --where."))
	}
	result := verifyResult{Report: report, Examples: found.shown(), Events: eventsJSON(answers)}
	if err := p.printResult(result, text); err != nil {
		return err
	}
	if f := fault.As(failure); f != nil && p.console && !p.json { // the report has begun with what was found
		m := display.Of(f)
		rest := display.Wrap(append(m.Details, m.Risk)...) + display.Format(p.addEnvFile(m.Advice).Fix) + display.Pointer(f.Code) + "\n"
		_, _ = io.WriteString(escaped(p.stderr), rest) // if stderr fails, there is nowhere to report that
		return shownFault{failure}
	}
	return failure
}

// defaultWait covers the minute that an idle connector may take to advance its checkpoint.
const defaultWait = 2 * time.Minute

// firstRoundWait is how long the first repetition of a comparison waits for the connector.
const firstRoundWait = 5 * time.Second

// minRoundTime keeps the comparisons apart while they do not wait for the connector: it is paused, has stopped at an
// event, or has yet to start on a new table.
const minRoundTime = 3 * time.Second

// maxRecoveryRounds is how many attempts at an automatic recovery are awaited. A recovery can change hands, but a held
// instance would go on trying.
const maxRecoveryRounds = 3

// waitFlag is the value of --wait: true, false or a duration.
type waitFlag struct {
	on    bool
	limit time.Duration
}

func (w *waitFlag) Type() string { return "duration" }

func (w *waitFlag) String() string { return "" }

func (w *waitFlag) Set(text string) (err error) {
	w.on = text != "false"
	w.limit = defaultWait
	if text == "true" || text == "false" {
		return nil
	}
	w.limit, err = time.ParseDuration(text)
	if err != nil || w.limit < 0 {
		return errors.New("expected a duration such as 5m")
	}
	return nil
}

// compare runs the comparison, and leaves its findings in found. With --wait it repeats the comparison while events are
// pending. Each round allows the connector twice as long to publish the rows, so that a constant lag under load is
// tolerated.
func (p *process) compare(ctx context.Context, options verify.Options, wait waitFlag, found *examples) (compare.Report, error) {
	deadline := time.Now().Add(wait.limit)
	nextWait := firstRoundWait
	recoveryRounds := 0
	options.OnlyBytes = true // usually every record is equal, and JSON need not be parsed
	for {
		began := time.Now()
		report, err := found.collect(func() (compare.Report, error) { return ops.Verify(ctx, p.parts, options, p.log) })
		if err != nil {
			return compare.Report{}, err
		}
		if report.BytesDiffer {
			options.OnlyBytes = false
			continue
		}
		left := time.Until(deadline)
		mayRecover := report.MayRecover && recoveryRounds < maxRecoveryRounds
		if !wait.on || left <= 0 || (!report.Unsettled() && !mayRecover) {
			return report, nil
		}

		limit := zap.Duration("at_most", left.Round(time.Second))
		if mayRecover {
			p.log.Info("waiting for an automatic recovery, if an instance makes one", limit)
			recoveryRounds++
			if seen := ops.AwaitRecovery(ctx, p.parts, deadline); !seen {
				recoveryRounds = maxRecoveryRounds
			}
			continue
		}
		if report.NotRunning {
			p.log.Warn("no instance is reading the log, so nothing delivers the pending events",
				zap.Stringer("fix", notRunningFix), limit)
		}
		if len(report.Uncaptured) == 0 {
			p.log.Info("waiting for pending events", limit)
		} else {
			p.log.Info("waiting for new tables to be captured", zap.Strings("tables", report.Uncaptured), limit)
		}
		// The first round does not wait, so the second usually follows at once. If ctx ends, that one returns the error.
		if options.Wait > 0 || len(report.Uncaptured) > 0 {
			_ = retry.Sleep(ctx, min(minRoundTime-time.Since(began), left))
		}
		options.Wait = min(nextWait, left)
		nextWait = 2 * options.Wait
	}
}

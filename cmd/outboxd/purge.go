package main

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/purge"
	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/ops"
)

// purgeOptions holds the flags of `outboxd purge`. The strings are flags as typed, which are converted into the fields
// of ops.PurgeOptions.
type purgeOptions struct {
	ops.PurgeOptions
	olderThan, since, table string
}

func newPurgeCommand(p *process) *cobra.Command {
	var o purgeOptions
	cmd := &cobra.Command{
		Use:   "purge {--older-than AGE | --aggregate ID}",
		Short: "Delete delivered rows, by age or by aggregate",
		Long: `Delete the outbox rows that are older than AGE and proven delivered. It can run
beside the connector, and can be repeated. If it finds events missing from
Kafka, or rows that the log lacks, it purges the other rows, and the exit code
is 1.

--aggregate and --where erase the delivered rows that they select, of any age
unless --older-than is given. Unlike your own DELETE, that does not stop an
automatic recovery. It takes up to 10,000 rows, and the exit code is 1 while one
of them must stay. Kafka keeps its records.

A row's age comes from OUTBOXD_COLUMN_TIMESTAMP, or from a column with a usual
name such as created_at. Only --older-than 0s deletes rows without an age.

Rows that are pending, parked, excluded, missing or unknown are kept, and the
output says why. Rows from before a takeover from another relay are unknown.
With --since or --from-id, you state that every row from that time or id on was
published.

--give-up lets this and later purges delete rows whose events Kafka lacks. It
takes a NAME from the output. By itself, it deletes nothing.

--include-left-out also deletes the rows that the first start left out. outboxd
never published them, so use it only if something else did, such as a poller.`,
		Example: `  outboxd purge --older-than 5d --dry-run
  outboxd purge --older-than 5d --archive-to outbox_archive --yes
  outboxd purge --older-than 5d --rate 2000 --yes
  outboxd purge --aggregate 4711`,
		PreRunE: func(cmd *cobra.Command, _ []string) error { return o.parse(cmd) },
		RunE:    p.withLoader(config.LoadLenient, func(ctx context.Context, _ string) error { return p.purge(ctx, o) }),
	}
	f := cmd.Flags()
	f.StringVar(&o.olderThan, "older-than", "", "minimum `AGE` of a row, such as 5d or 12h; 0s for any age")
	addSelectionFlags(cmd, &o.Aggregates, &o.Where)
	f.StringVar(&o.ArchiveTo, "archive-to", "", "copy each row to this existing `TABLE` as it is deleted")
	f.BoolVar(&o.DropPartitions, "drop-partitions", false, "drop the partitions that hold only old, delivered rows")
	f.StringVar(&o.table, "table", "", "only this `TABLE` of OUTBOXD_TABLES, by name or alias")
	f.IntVar(&o.BatchSize, "batch-size", purge.DefaultBatchSize, "`ROWS` to delete in one transaction")
	f.IntVar(&o.Rate, "rate", 0, "delete at most `N` rows per second (default: no limit)")
	f.BoolVar(&o.IncludeLeftOut, "include-left-out", false, "also delete excluded (left-out) rows, which outboxd never published")
	f.StringVar(&o.since, "since", "", "also delete unknown (unverified) rows created at or after `TIME`")
	f.StringVar(&o.Boundary.FromID, "from-id", "", "also delete unknown (unverified) rows with this `ID` or a higher one")
	f.StringArrayVar(&o.GiveUp, "give-up", nil, "let purging delete the rows of the earlier settings or the loss with this `NAME`")
	f.BoolVar(&o.DryRun, "dry-run", false, "report what would be deleted, and change nothing")
	p.addChangeFlags(cmd)
	return cmd
}

// parse validates the flags that do not depend on the configuration.
func (o *purgeOptions) parse(cmd *cobra.Command) (err error) {
	if err := refuseEmpty(cmd, "aggregate", "where"); err != nil {
		return err
	}
	hasAge := cmd.Flag("older-than").Changed
	o.OnlyGiveUp = len(o.GiveUp) > 0 && !hasAge && !o.Erases()
	if o.olderThan == "" && (hasAge || (!o.OnlyGiveUp && !o.Erases())) {
		return usageError("purge: --older-than AGE is required, such as 5d, unless --aggregate or --where selects the rows")
	}
	if o.Erases() && (cmd.Flag("archive-to").Changed || o.DropPartitions) {
		return usageError("purge: --aggregate and --where erase single rows, so they cannot be combined with --archive-to or --drop-partitions")
	}
	o.OlderThan, err = cmdline.ParseDuration(cmp.Or(o.olderThan, "0s"))
	if err != nil || o.OlderThan < 0 {
		return usageError("purge: --older-than %q is not an age such as 5d, 12h or 0s", o.olderThan)
	}
	if o.BatchSize < 1 || o.BatchSize > purge.MaxBatchSize {
		return usageError("purge: --batch-size must be between 1 and %d", purge.MaxBatchSize)
	}
	if cmd.Flag("rate").Changed && o.Rate < 1 {
		return usageError("purge: --rate must be at least 1")
	}
	// An unset shell variable must not turn archiving off or select every table.
	for _, name := range []string{"archive-to", "table"} {
		if flag := cmd.Flag(name); flag.Changed && flag.Value.String() == "" {
			return usageError("purge: --%s needs a table name", name)
		}
	}
	o.Boundary.Since, err = parseTime(o.since, time.Now())
	if err != nil {
		return usageError("purge: --since %v", err)
	}
	return nil
}

func (p *process) purge(ctx context.Context, o purgeOptions) error {
	selected := p.cfg
	if o.table != "" {
		only, err := p.cfg.WithTable(o.table)
		if err != nil {
			return usageError("purge: --table %v", err)
		}
		selected = only
		o.Table = &only.Tables[0]
	}
	if o.Boundary.FromID != "" && (len(selected.Tables) > 1 || selected.HasPatterns()) {
		return usageError("purge: --from-id needs --table, because each table has its own ids")
	}

	if !o.DryRun {
		if err := p.confirmPurge(ctx, &o); err != nil {
			return err
		}
		p.enableAuditLog()
	}
	app.TuneMemory(p.cfg, p.log) // it compares in memory, often in the connector's container
	bar := p.newProgress()
	o.Reason = p.reason
	o.Progress = func(step string, rows int64) { bar.update(step, rows, 0) } // the total is unknown
	var givenUp []evidence.Offer
	o.OnGiveUp = func(offer evidence.Offer) { givenUp = append(givenUp, offer) }
	report := &purgeReport{purgeOptions: o}
	o.Remains = func(remains ops.Remains) { report.remains = remains }
	results, err := ops.Purge(ctx, p.parts, o.PurgeOptions, p.log)
	bar.finish()

	// After an error, the result is printed only if something has been deleted.
	if err != nil && (o.DryRun || !purge.Changed(results)) {
		return err
	}
	report.complete = err == nil
	report.setResults(results)
	if printErr := p.printPurge(report, givenUp); err != nil || printErr != nil {
		return cmp.Or(err, printErr)
	}
	failure := cmp.Or(purge.MissingError(results), purge.UnloggedError(results), purge.RemainingError(results))
	if f := fault.As(failure); f != nil && p.console && !p.json { // the report has the details and the steps
		brief := display.Message{Code: f.Code, Advice: fault.Advice{Found: f.Found}}
		_, _ = io.WriteString(escaped(p.stderr), brief.Text("outboxd purge failed")) // the exit code says the same
		return shownFault{failure}
	}
	return failure
}

// printPurge prints the result. With --json, it logs what that has no key for.
func (p *process) printPurge(r *purgeReport, givenUp []evidence.Offer) error {
	var steps fault.Advice
	if r.complete {
		steps = p.addEnvFile(r.steps())
	}
	if !p.json {
		text := r.text() + display.Format(steps.Fix)
		if r.OnlyGiveUp {
			text = r.givenUpText(givenUp)
		}
		return p.print(text + boundsOf(givenUp))
	}

	needsOperator := func(t *purge.TableResult) bool { return len(t.Offers) > 0 || t.Undated != nil }
	if len(steps.Fix) > 0 && (r.Erases() || slices.ContainsFunc(r.results, needsOperator)) {
		p.log.Warn("some rows are not purged", zap.Stringer("fix", steps))
	}
	if bounds := boundsOf(givenUp); bounds != "" {
		p.log.Warn("--give-up covers more rows than were found missing", zap.String("bounds", strings.Join(strings.Fields(bounds), " ")))
	}
	if len(r.remains.Copies) > 0 {
		p.log.Info("Kafka keeps its copies of the erased rows", zap.Strings("copies", r.remains.Copies))
	}
	return p.printJSON(map[string]any{
		"dryRun":   r.DryRun,
		"complete": r.complete,
		"deleted":  r.deleted,
		"kept":     r.kept.Total(),
		"archive":  r.ArchiveTo,
		"tables":   append([]*purge.TableResult{}, r.results...),
	})
}

// confirmPurge shows what the operator should know, and then asks. An erasure asks later, once it has found its rows.
// With --yes, the purge itself shows the same.
func (p *process) confirmPurge(ctx context.Context, o *purgeOptions) error {
	if p.yes || !p.stdinTerminal {
		return p.requireConfirmation("purge", "")
	}
	if !o.OnlyGiveUp {
		o.Warned = ops.WarnBeforePurge(ctx, p.parts, o.Table, p.log)
	}
	var offers []evidence.Offer
	if len(o.GiveUp) > 0 {
		trial := ops.PurgeOptions{Table: o.Table, Warned: o.Warned, Options: purge.Options{GiveUp: o.GiveUp, OnlyGiveUp: true, DryRun: true}}
		trial.OnGiveUp = func(offer evidence.Offer) { offers = append(offers, offer) }
		if _, err := ops.Purge(ctx, p.parts, trial, p.log); err != nil {
			return err
		}
	}
	ask := func(selected []*purge.TableResult) error { return p.prompt(o.question(p.cfg.Name, offers, selected)) }
	if o.Erases() {
		o.Confirm = ask
		return nil
	}
	return ask(nil)
}

package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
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
	"github.com/outboxd/outboxd/source/database"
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
		Use:   "purge --older-than AGE",
		Short: "Delete old rows that are proven delivered",
		Long: `Delete the outbox rows that are older than AGE and proven delivered. It can run
beside the connector, and can be repeated. If it finds events missing from
Kafka, or rows that the log lacks, it purges the other rows, and the exit code
is 1.

A row's age comes from OUTBOXD_COLUMN_TIMESTAMP, or from a column with a usual
name such as created_at. Only --older-than 0s deletes rows without an age.

Rows that are pending, parked, excluded, missing or unknown are kept, and the
output says why. Rows from before a cutover are unknown. With --since or
--from-id, you state that every row from that time or id on was published.

--give-up takes a NAME from the output, and also holds for later purges.
Without --older-than, it deletes nothing itself.

--include-left-out also deletes the rows that the first start left out. outboxd
never published them, so use it only if something else did, such as a poller.`,
		Example: `  outboxd purge --older-than 5d --dry-run
  outboxd purge --older-than 5d --archive-to outbox_archive --yes
  outboxd purge --older-than 5d --rate 2000 --yes`,
		PreRunE: func(cmd *cobra.Command, _ []string) error { return o.parse(cmd) },
		RunE:    p.withLoader(config.LoadLenient, func(ctx context.Context, _ string) error { return p.purge(ctx, o) }),
	}
	f := cmd.Flags()
	f.StringVar(&o.olderThan, "older-than", "", "minimum `AGE` of a row, such as 5d or 12h; 0s for any age")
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
	o.OnlyGiveUp = len(o.GiveUp) > 0 && !cmd.Flag("older-than").Changed
	if o.olderThan == "" && !o.OnlyGiveUp {
		return usageError("purge: --older-than AGE is required, such as 5d")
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
	var bounds fault.Advice
	o.OnGiveUp = func(offer evidence.Offer) { bounds = fault.Join(bounds, offer.Bounds()) }
	results, err := ops.Purge(ctx, p.parts, o.PurgeOptions, p.log)
	bar.finish()

	// After an error, the result is printed only if something has been deleted.
	complete := err == nil
	if err != nil && (o.DryRun || !purge.Changed(results)) {
		return err
	}
	total := sumPurge(results)
	summary := map[string]any{
		"dryRun":   o.DryRun,
		"complete": complete,
		"deleted":  total.deleted,
		"kept":     total.kept,
		"archive":  o.ArchiveTo,
		"tables":   append([]*purge.TableResult{}, results...),
	}
	fix := p.addEnvFile(evidence.Advise(offersOf(results), o.repeatedFlags()))
	if p.json && len(fix.Fix) > 0 {
		p.log.Warn("some rows are kept until they have a record here, or are given up", zap.Stringer("fix", fix))
	}
	text := total.headline(o.DryRun, complete) + "\n" + purgeText(results, o.Options) + display.Format(fix.Fix) + p.adviseOnUndated(results)
	if o.OnlyGiveUp {
		text = givenUpText(o)
	}
	if p.json && len(bounds.Fix) > 0 {
		p.log.Warn("the consent covers more rows than were found missing", zap.Stringer("bounds", bounds))
	}
	return cmp.Or(err, p.printResult(summary, text+display.Format(bounds.Fix)), purge.MissingError(results), purge.UnloggedError(results))
}

// confirmPurge shows what the operator should know, and then asks. With --yes, the purge itself shows the same.
func (p *process) confirmPurge(ctx context.Context, o *purgeOptions) error {
	if p.yes || !p.stdinTerminal {
		return p.requireConfirmation("purge", "")
	}
	if !o.OnlyGiveUp {
		o.Warned = ops.WarnBeforePurge(ctx, p.parts, o.Table, p.log)
	}
	var bounds fault.Advice
	if len(o.GiveUp) > 0 {
		trial := ops.PurgeOptions{Table: o.Table, Warned: o.Warned, Options: purge.Options{GiveUp: o.GiveUp, OnlyGiveUp: true, DryRun: true}}
		trial.OnGiveUp = func(offer evidence.Offer) { bounds = fault.Join(bounds, offer.Bounds()) }
		if _, err := ops.Purge(ctx, p.parts, trial, p.log); err != nil {
			return err
		}
	}
	return p.prompt(display.Format(bounds.Fix) + o.question(p.cfg.Name))
}

// question asks for the operator's confirmation.
func (o purgeOptions) question(connector string) string {
	givenUp := strings.Join(o.GiveUp, " and ")
	if o.OnlyGiveUp {
		return fmt.Sprintf("This command deletes nothing itself. Give up %s, so that any later purge may delete those rows although %q has no records of them?", givenUp, connector)
	}
	which := "has delivered"
	if o.IncludeLeftOut {
		which = "has delivered, or has left out and never published,"
	}
	question := fmt.Sprintf("Delete the rows of %s that %q %s and that are older than %s", cmp.Or(o.table, "the outbox tables"), connector, which, o.olderThan)
	if givenUp != "" {
		question += ", and from now on those of " + givenUp + " although they have no records"
	}
	return question + "?"
}

// repeatedFlags returns the flags that a suggested purge must have too, so that it deletes nothing that this one keeps.
func (o purgeOptions) repeatedFlags() string {
	flags := " --older-than " + cmdline.ShellWord(o.olderThan)
	if o.table != "" {
		flags += " --table " + cmdline.ShellWord(o.table)
	}
	if o.ArchiveTo != "" {
		flags += " --archive-to " + cmdline.ShellWord(o.ArchiveTo)
	}
	return flags
}

func givenUpText(o purgeOptions) string {
	names := strings.Join(o.GiveUp, " and ")
	if o.DryRun {
		return "Dry run: would give up " + names + ".\n"
	}
	return "Gave up " + names + ". Nothing was deleted; purging deletes those rows once they are old enough.\n"
}

// offersOf returns each offer once, although it may have rows of several tables.
func offersOf(results []*purge.TableResult) (offers []evidence.Offer) {
	for _, r := range results {
		for _, offer := range r.Offers {
			if !slices.ContainsFunc(offers, func(o evidence.Offer) bool { return o.Name == offer.Name }) {
				offers = append(offers, offer)
			}
		}
	}
	return offers
}

// purgeTotal adds up the results of all tables.
type purgeTotal struct {
	deleted, kept int64 // rows
	dropped       int   // partitions
}

func sumPurge(results []*purge.TableResult) (total purgeTotal) {
	for _, r := range results {
		total.deleted += r.Deleted
		total.kept += r.Kept.Total()
		total.dropped += len(r.DroppedPartitions())
	}
	return total
}

func (t purgeTotal) headline(dryRun, complete bool) string {
	removed := plural(t.deleted, "row")
	kept := plural(t.kept, "old row")
	if t.dropped > 0 {
		removed += " and " + plural(t.dropped, "partition")
	}
	nothing := t.deleted == 0 && t.dropped == 0
	switch {
	case !complete:
		return fmt.Sprintf("Unfinished: purged %s before an error. No data is at risk.", removed)
	case nothing && t.kept == 0:
		return "Nothing to purge: no row is old enough."
	case nothing:
		return fmt.Sprintf("Nothing to purge: %s must be kept.", kept)
	case dryRun:
		return fmt.Sprintf("Dry run: would purge %s, and keep %s.", removed, kept)
	}
	return fmt.Sprintf("Purged %s, and kept %s.", removed, kept)
}

// keptReasons explains why rows were kept.
var keptReasons = map[purge.Reason]string{
	purge.Reason(evidence.ReasonPending): "not delivered yet",
	purge.Reason(evidence.ReasonParked):  "in the dead-letter topic; see `outboxd parked list`",
	purge.Reason(evidence.ReasonSkipped): "skipped, or dropped while parked",
	purge.Reason(evidence.ReasonLeftOut): "they predate the first start, or a change of the row filter or row id; outboxd never published them, but if a poller did, --include-left-out deletes those of the first start",
	purge.Reason(evidence.ReasonGap):     "the log may lack them, or a part of it was passed over; run `outboxd recover` to examine them",
	purge.Unverified:                     "older than the ledger, or left in doubt by a recovery or by many updates, and so possibly unpublished",
	purge.Reason(evidence.ReasonAltered): "changed after their insert, which is all that was published",
	purge.Missing:                        "Kafka has no record with their payloads",
	purge.Earlier:                        "they were, or may have been, published before a move, and have no record here",

	database.DoubtFiltered: "may have been omitted by the publication's row filter",
	database.DoubtUnlogged: "the connector has not read them from the log",
	database.DoubtAttached: "may have been in a table before it was attached as a partition",
	purge.NoID:             "the id is NULL",
	purge.Locked:           "locked or changed by another session; run the command again",
}

// purgeText lists for each table what was deleted, and why the other old rows were kept.
func purgeText(results []*purge.TableResult, o purge.Options) string {
	deleted, kept, dropped := "deleted", "kept", "dropped"
	if o.DryRun {
		deleted, kept, dropped = "would delete", "would keep", "would drop"
	}
	var b strings.Builder
	for _, r := range results {
		fmt.Fprintf(&b, "%s: %s %s", r.Table, deleted, plural(r.Deleted, "row"))
		if o.ArchiveTo != "" {
			fmt.Fprintf(&b, " (archive: %s)", o.ArchiveTo)
		}
		fmt.Fprintf(&b, ", %s %s\n", kept, plural(r.Kept.Total(), "old row"))
		for _, reason := range slices.Sorted(maps.Keys(r.Kept)) {
			fmt.Fprintf(&b, "  %d %s: %s\n", r.Kept[reason], statusOfReason(reason), keptReasons[reason])
			if fix := r.Fix(reason); fix != "" {
				fmt.Fprintf(&b, "    %s\n", fix)
			}
		}
		if r.Waiver != "" {
			fmt.Fprintf(&b, "  %s\n    %s\n", purge.WaiverText, r.Waiver)
		}
		if r.Undated != nil {
			fmt.Fprintf(&b, "  %s: never old enough\n", purge.DescribeUndated(*r.Undated))
		}
		for _, partition := range r.Partitions {
			if partition.Dropped {
				fmt.Fprintf(&b, "  %s partition %s\n", dropped, partition.Name)
			} else {
				fmt.Fprintf(&b, "  %s partition %s: %s\n", kept, partition.Name, partition.Reason)
			}
		}
		if r.Note != "" {
			fmt.Fprintf(&b, "  note: %s\n", r.Note)
		}
	}
	return b.String()
}

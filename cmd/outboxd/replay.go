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

	"github.com/outboxd/outboxd/internal/accounting/replay"
	"github.com/outboxd/outboxd/internal/ops"
)

type replayOptions struct {
	replay.Options
	since, until string
}

func newReplayCommand(p *process) *cobra.Command {
	var o replayOptions
	cmd := &cobra.Command{
		Use:   "replay",
		Short: "Publish delivered events again",
		Long: `Publish delivered rows again, in order, with their original ids and the header
outboxd-replay. The connector may keep running. Events that are pending, parked,
excluded or missing are held back, and so are those that would overtake one.

At least one of --id, --aggregate, --since, --until and --where is required, and
a row must match all that are given. The exit code is 1 if a requested id is not
found or its event is held back.

TIME is a timestamp such as 2026-11-30T12:00:00Z, or an age such as 2h.`,
		Example: `  outboxd replay --id 4711 --id 4712
  outboxd replay --aggregate order-42 --dry-run
  outboxd replay --since 2d --to-topic orders.backfill --rate 500`,
		Args:    p.idIsNoOperand("To replay one event, run:", func(id string) string { return "outboxd replay --id " + id + " --reason TEXT" }),
		PreRunE: func(cmd *cobra.Command, _ []string) error { return o.parse(cmd) },
		RunE:    p.withConfig(func(ctx context.Context, _ string) error { return p.replay(ctx, o.Options) }),
	}
	f := cmd.Flags()
	f.StringArrayVar(&o.IDs, "id", nil, "the event with this `ID` (0x… if binary); repeatable")
	addSelectionFlags(cmd, &o.Aggregates, &o.Where)
	f.StringVar(&o.since, "since", "", "only rows created at or after `TIME`")
	f.StringVar(&o.until, "until", "", "only rows created before `TIME`")
	f.StringVar(&o.Table, "table", "", "only this `TABLE` of OUTBOXD_TABLES, by name or alias")
	f.StringVar(&o.ToTopic, "to-topic", "", "send all events to this existing `TOPIC` instead of their own")
	f.IntVar(&o.Rate, "rate", 0, "send at most `N` events per second (default: no limit)")
	f.BoolVar(&o.AllowCompacted, "allow-compacted", false,
		"send to a compacted topic, where an old event replaces its key's newest")
	f.StringVar(&o.Dir, "temp-dir", "", "`DIR` for the selected events if they exceed 4 MiB (default: the system's)")
	f.BoolVar(&o.DryRun, "dry-run", false, "count and validate the events, but send nothing")
	p.addChangeFlags(cmd)
	return cmd
}

// parse validates the flags and sets the time bounds.
func (o *replayOptions) parse(cmd *cobra.Command) (err error) {
	if err := refuseEmpty(cmd, "id", "aggregate", "since", "until", "where", "table", "to-topic"); err != nil {
		return err
	}
	now := time.Now()
	o.Since, err = parseTime(o.since, now)
	if err != nil {
		return usageError("replay: --since %v", err)
	}
	o.Until, err = parseTime(o.until, now)
	if err != nil {
		return usageError("replay: --until %v", err)
	}

	byName := len(o.IDs) > 0 || len(o.Aggregates) > 0
	byTime := !o.Since.IsZero() || !o.Until.IsZero()
	switch {
	case !byName && !byTime && o.Where == "":
		return usageError("replay: select events with --id, --aggregate, --since, --until or --where")
	case o.until != "" && !o.Since.Before(o.Until):
		return usageError("replay: --since must be before --until")
	case cmd.Flag("rate").Changed && o.Rate < 1:
		return usageError("replay: --rate must be at least 1")
	}
	return nil
}

func (p *process) replay(ctx context.Context, o replay.Options) error {
	// Without a terminal, requireConfirmation only checks for --yes and needs no question. So a missing --yes is
	// reported here, before the table is read.
	if !o.DryRun && !p.stdinTerminal {
		if err := p.requireConfirmation("replay", ""); err != nil {
			return err
		}
	}
	p.enableAuditLog()
	bar := p.newProgress()
	o.Reason = p.reason
	o.Progress = bar.update
	o.Confirm = func(r *replay.Report) error {
		bar.finish()
		question := fmt.Sprintf("Publish %s again?", plural(r.Replayable, "event"))
		return p.requireConfirmation("replay", replayPlanText(r)+question)
	}

	report, err := ops.Replay(ctx, p.parts, o, p.log)
	bar.finish()
	if report == nil { // a report is printed even if there is an error too
		return err
	}
	if report.Deleted != "" && p.json {
		p.log.Warn(report.Deleted)
	}
	outcome := fmt.Sprintf("sent %s\n", plural(report.Sent, "event"))
	if o.DryRun {
		outcome = "dry run: nothing was sent\n"
	}
	return cmp.Or(err, p.printResult(report, replayPlanText(report)+outcome))
}

func replayPlanText(r *replay.Report) string {
	var b strings.Builder
	row := labeledRows(&b, 10)
	row("selected", "%s", plural(r.Selected, "row"))
	for _, topic := range slices.Sorted(maps.Keys(r.Topics)) {
		row("replay", "%s to %s", plural(r.Topics[topic], "event"), topic)
	}
	if r.Unverified > 0 {
		row("unknown", "%d of them may never have been published, so this may be their first delivery", r.Unverified)
	}
	for _, h := range r.Held {
		row("held back", "%s %s, such as %q: %s", plural(h.Rows, "row"), statusOfReason(h.Reason), h.Examples, h.Detail)
	}
	if r.Deleted != "" {
		row("note", "%s", r.Deleted)
	}
	if len(r.NotFound) > 0 {
		row("not found", "%q", r.NotFound)
	}
	return b.String()
}

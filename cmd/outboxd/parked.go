package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/internal/server/control"
)

func newParkedCommand(p *process) *cobra.Command {
	list := newParkedListCommand(p)
	cmd := &cobra.Command{
		Use:   "parked",
		Short: "List, show, release or drop parked events",
		Long: `List, show, release or drop parked events. With OUTBOXD_ON_REJECT=dead-letter,
a rejected event and the later events of its aggregate wait in the dead-letter
topic as one entry. These commands need a running instance and
OUTBOXD_HTTP_TOKEN.`,
		Example: list.Example,
	}
	cmd.AddCommand(list, newParkedShowCommand(p), newParkedReleaseCommand(p), newParkedDropCommand(p))
	return cmd
}

func newParkedListCommand(p *process) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the parked entries",
		Example: `  outboxd parked list`,
		RunE:    p.withInstance(p.listParked),
	}
	p.addJSONFlag(cmd)
	return cmd
}

func newParkedShowCommand(p *process) *cobra.Command {
	var showPayload bool
	cmd := &cobra.Command{
		Use:     "show ID",
		Short:   "Show the events of a parked entry",
		Example: `  outboxd parked show outbox.event.order/order-118`,
		Args:    maxArgs(1),
		PreRunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Arg(0) == "" {
				return usageError("parked show: an ID from `outboxd parked list` is required")
			}
			return nil
		},
		RunE: p.withInstance(func(ctx context.Context, id string) error { return p.showParked(ctx, id, showPayload) }),
	}
	cmd.Flags().BoolVar(&showPayload, "show-payload", false,
		"include payloads and header values; the instance needs OUTBOXD_HTTP_SHOW_PAYLOADS=true")
	p.addJSONFlag(cmd)
	return cmd
}

func newParkedReleaseCommand(p *process) *cobra.Command {
	var all bool
	var skip string
	cmd := &cobra.Command{
		Use:   "release {ID | --all}",
		Short: "Publish parked events in their original order",
		Example: `  outboxd parked release --all
  outboxd parked release outbox.event.order/order-118 --skip 753 --reason 'too large'`,
		Args: maxArgs(1),
		PreRunE: func(cmd *cobra.Command, _ []string) error {
			hasID := cmd.Flags().Arg(0) != ""
			switch {
			case all == hasID: // both or neither
				return usageError("parked release: either an ID from `outboxd parked list` or --all is required")
			case skip != "" && (!hasID || p.reason == ""):
				return usageError("parked release: --skip requires one ID and --reason TEXT")
			}
			return nil
		},
		RunE: p.withInstance(func(ctx context.Context, id string) error {
			if all {
				return p.releaseAllParked(ctx)
			}
			return p.releaseParked(ctx, id, skip)
		}),
	}
	cmd.Flags().BoolVar(&all, "all", false, "release every entry")
	cmd.Flags().StringVar(&skip, "skip", "", "omit the entry's first event, whose id is `EVENT`; requires --reason")
	p.addChangeFlags(cmd)
	return cmd
}

func newParkedDropCommand(p *process) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "drop ID --reason TEXT",
		Short:   "Remove a parked entry without publishing its events",
		Example: `  outboxd parked drop outbox.event.order/order-118 --reason 'test data'`,
		Args:    maxArgs(1),
		PreRunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Arg(0) == "" || p.reason == "" {
				return usageError("parked drop: an ID from `outboxd parked list` and --reason TEXT are required")
			}
			return nil
		},
		RunE: p.withInstance(p.dropParked),
	}
	p.addChangeFlags(cmd)
	return cmd
}

func (p *process) listParked(ctx context.Context, _ string) error {
	entries, err := p.client().parkedEntries(ctx)
	if err != nil {
		return err
	}
	var b strings.Builder
	events := 0
	for _, e := range entries {
		events += e.Events
	}
	if len(entries) > 0 {
		b.WriteString(display.Wrap(admin.AreParked(events)+", in "+plural(len(entries), "entry")+".", admin.ParkedAreSafe))
	}
	byUrgency := func(a, b control.ParkedEntry) int { return admin.CompareReasons(a.Reason, b.Reason) }
	for i, e := range slices.SortedStableFunc(slices.Values(entries), byUrgency) {
		if i <= maxListedFixes {
			b.WriteByte('\n')
		}
		b.WriteString(parkedEntryText(e))
		if i < maxListedFixes {
			b.WriteString(p.parkedFixText(e))
		}
	}
	if len(entries) > maxListedFixes {
		b.WriteString("For the fix of another entry, run: outboxd parked show ID\n")
	}
	if err := p.printResult(entries, cmp.Or(b.String(), nothingParked)); err != nil || p.json {
		return err
	}
	return p.print(p.finishedLettersText(ctx))
}

// finishedLettersText returns the hint that dead letters can be deleted, or "". The list is complete without it, so an
// error is ignored.
func (p *process) finishedLettersText(ctx context.Context) string {
	var hint fault.Advice
	if err := p.client().get(ctx, "parked-finished", nil, &hint); err != nil || hint.Found == "" {
		return ""
	}
	return "\n" + display.Wrap("Tip: "+hint.Found+".") + display.Format(hint.Fix)
}

const (
	nothingParked  = "nothing is parked\n"
	maxListedFixes = 3
)

// parkedFixText returns the steps that get an entry published, indented below it.
func (p *process) parkedFixText(e control.ParkedEntry) (text string) {
	for line := range strings.Lines(display.Format(p.addEnvFile(fault.Advice{Fix: e.Steps}).Fix)) {
		text += "  " + line
	}
	return text
}

func parkedEntryText(e control.ParkedEntry) string {
	return fmt.Sprintf("%s\n  %s, since %s: event %q of %s was rejected: %s: %s\n",
		e.ID, plural(e.Events, "event"), e.Since.Format(time.RFC3339), cmdline.EventID(e.Event), e.Table, e.Reason,
		e.Detail)
}

func (p *process) showParked(ctx context.Context, id string, showPayload bool) error {
	query := url.Values{"id": {id}}
	if showPayload {
		query.Set("payload", "true")
	}
	var entry control.ParkedDetails
	if err := p.client().get(ctx, "parked-show", query, &entry); err != nil {
		return err
	}
	var b strings.Builder
	b.WriteString(parkedEntryText(entry.ParkedEntry))
	for _, l := range entry.Letters {
		fmt.Fprintf(&b, "  event %q, committed %s at %s, %d bytes",
			cmdline.EventID(l.ID), l.CommitAt.Format(time.RFC3339), l.Position, l.Bytes)
		if l.WaitsFor != "" {
			fmt.Fprintf(&b, ", waiting for %q", l.WaitsFor)
		}
		b.WriteByte('\n')
		if l.Value != "" {
			fmt.Fprintf(&b, "    %s\n", l.Value)
		}
	}
	if more := entry.Events - len(entry.Letters); more > 0 {
		fmt.Fprintf(&b, "  and %d more\n", more)
	}
	return p.printResult(entry, b.String()+p.parkedFixText(entry.ParkedEntry))
}

// The status of the events after a release and after a drop.
const (
	releasedOutcome = "delivered (released)"
	droppedOutcome  = "excluded (dropped)"
)

func (p *process) releaseParked(ctx context.Context, id, skip string) error {
	object := fmt.Sprintf("the events parked as %q", id)
	if skip != "" {
		object += fmt.Sprintf(" except event %q", skip)
	}
	if err := p.requireConfirmation("parked release", fmt.Sprintf("Publish %s?", object)); err != nil {
		return err
	}
	return p.changeParked(ctx, "parked-release", control.ParkedArguments{ID: id, Skip: skip}, releasedOutcome)
}

// releaseAllParked returns the first entry's error, and logs those of the others.
func (p *process) releaseAllParked(ctx context.Context) error {
	entries, err := p.client().countParked(ctx)
	if err != nil {
		return err
	}
	if entries == 0 {
		return p.printResult([]control.ParkedResult{}, nothingParked)
	}
	question := fmt.Sprintf("Publish all parked events (%s)?", plural(entries, "entry"))
	if err := p.requireConfirmation("parked release", question); err != nil {
		return err
	}

	results := control.ParkedResults{Released: []control.ParkedResult{}}
	err = p.client().post(ctx, "parked-release-all", p.reason, struct{}{}, &results)
	if results.Delayed > 0 {
		p.log.Info("some entries stay parked until they are due, and are then released automatically", zap.Int("entries", results.Delayed))
	}
	for _, text := range results.Further {
		p.log.Error(text)
	}
	if failure := results.Failure; failure != nil {
		err = errors.New(failure.Error)
		if f := failure.Fault(); f != nil {
			err = f
		}
	}
	return cmp.Or(p.printParkedResults(results.Released, releasedOutcome), err)
}

func (p *process) dropParked(ctx context.Context, id string) error {
	question := fmt.Sprintf("Drop %q? Its events will remain only in the dead-letter topic; later events will be published.", id)
	if err := p.requireConfirmation("parked drop", question); err != nil {
		return err
	}
	return p.changeParked(ctx, "parked-drop", control.ParkedArguments{ID: id}, droppedOutcome)
}

// changeParked executes an action for one entry.
func (p *process) changeParked(ctx context.Context, action string, arguments control.ParkedArguments, outcome string) error {
	var r control.ParkedResult
	if err := p.client().post(ctx, action, p.reason, arguments, &r); err != nil {
		return cmp.Or(p.printParkedResults([]control.ParkedResult{}, outcome), err)
	}
	if arguments.Skip != "" {
		outcome += fmt.Sprintf(", and event %q is excluded (skipped)", arguments.Skip)
	}
	return p.printParkedResults([]control.ParkedResult{r}, outcome)
}

func (p *process) printParkedResults(results []control.ParkedResult, outcome string) error {
	var b strings.Builder
	for _, r := range results {
		fmt.Fprintf(&b, "%s: %s %s; later events are published normally\n", r.ID, plural(r.Events, "event"), outcome)
	}
	return p.printResult(results, b.String())
}

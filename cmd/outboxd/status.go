package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source"
)

func newStatusCommand(p *process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the state of the running instance",
		Long: `Show the state, positions and lag of the instance at OUTBOXD_HTTP_ADDR, and what
to do if it needs attention. It needs no other variable, except the view token
if the instance has one.`,
		Example: `  outboxd status
  outboxd status --json | jq .lag_seconds`,
		RunE: p.withInstance(p.status),
	}
	p.addJSONFlag(cmd)
	return cmd
}

func (p *process) status(ctx context.Context, _ string) error {
	body, err := p.client().status(ctx)
	if err != nil {
		return err
	}
	if p.json { // print the body as it is, since a newer instance may send keys that this version does not know
		return p.print(string(bytes.TrimRight(body, "\n")) + "\n")
	}
	var s admin.Status
	if err := json.Unmarshal(body, &s); err != nil {
		return fmt.Errorf("parse the status: %w", err)
	}
	return p.print(s.Text(time.Now(), p.addEnvFile) + "\n" + statusFigures(&s))
}

// statusFigures returns the instance's health, its events by status, and then its positions in the log.
func statusFigures(s *admin.Status) string {
	var b strings.Builder
	row := labeledRows(&b, len("confirmed "))
	ready := "no"
	if s.Ready {
		ready = "yes"
	}
	row("ready", "%s", ready)
	if s.State == "standby" { // the rest is the active instance's to report
		return b.String()
	}
	if s.State != "active" && s.Positions.Saved == "" { // it has not read the checkpoint, which the rest would be based on
		return b.String()
	}

	row("lag", "%s", time.Duration(s.LagSeconds*float64(time.Second)).Round(time.Millisecond))
	switch {
	case s.InFlight.Events > 0:
		row("pending", "%d in flight, and any that are not read yet", s.InFlight.Events)
	case s.CaughtUp:
		row("pending", "0")
	default:
		row("pending", "any that are not read yet")
	}
	if entries := s.Parked.Aggregates; entries > 0 && s.State != "starting" && s.State != "waiting" { // those may have lost the lease
		row("parked", "%s in %s: outboxd parked list", plural(s.Parked.Events, "event"), plural(entries, "entry"))
	}
	if s.DelayedEvents > 0 && s.State == "active" {
		row("delayed", "%s, parked until due", plural(s.DelayedEvents, "event"))
	}
	// The count of events read is not shown. It includes those read again after a reconnect, so it can exceed the count
	// of delivered events, which would look like a loss.
	if s.UnsavedEvents > 0 {
		row("delivered", "%d (%d since the last checkpoint)", s.Counts.Delivered, s.UnsavedEvents)
	} else {
		row("delivered", "%d", s.Counts.Delivered)
	}
	if oldest := s.InFlight.Oldest; oldest != nil {
		fmt.Fprintf(&b, "\n%s, since %s\n", oldest, oldest.Since.UTC().Format(time.RFC3339))
	}

	b.WriteByte('\n')
	position := func(p string) string { return cmp.Or(wiring.DescribePosition(source.Position(p)), "none yet") }
	row("read", "%s", position(s.Positions.Read))
	row("confirmed", "%s", position(s.Positions.Settled))
	row("saved", "%s", position(s.Positions.Saved))
	return b.String()
}

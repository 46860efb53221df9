package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/server/admin"
)

func newStatusCommand(p *process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the state of the running instance",
		Long: `Show what the instance at OUTBOXD_HTTP_ADDR is doing, whether events are at risk,
and what to do next. --json adds the positions and counters. It needs no other
variable, except the view token if the instance has one.`,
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
	return p.print(s.Text(p.addEnvFile) + "\n" + display.Wrap(statusFigures(&s, time.Now())...))
}

// statusFigures returns sentences with the instance's state, and with those figures that the explanation lacks.
func statusFigures(s *admin.Status, now time.Time) []string {
	ready := ", and is ready."
	if !s.Ready {
		ready = ", and is not ready."
	}
	figures := []string{s.StateClause(now) + ready}
	// The rest is based on the checkpoint, which a standby has not read, and a starting instance may not have.
	if s.State == "standby" || s.State != "active" && s.Positions.Saved == "" {
		return figures
	}

	// The count of events read is not shown. It includes those read again after a reconnect, so it can exceed the count
	// of delivered events, which would look like a loss.
	figures = append(figures, fmt.Sprintf("It has delivered %s since the process started.", plural(int64(s.Counts.Delivered), "event")))
	headlineHasLag := s.State == "active" && s.Todo == "" && s.Blocked == ""
	if s.State == "held" {
		figures = append(figures, "It publishes nothing until someone has fixed the cause.")
	} else if lag := time.Duration(s.LagSeconds * float64(time.Second)).Round(time.Second); lag > 0 && !headlineHasLag {
		figures = append(figures, fmt.Sprintf("It is %s behind the database.", lag))
	}
	if oldest := s.InFlight.Oldest; oldest != nil {
		figures = append(figures, fmt.Sprintf("Of the events in flight, %s, since %s.", oldest, oldest.Since.UTC().Format(time.RFC3339)))
	}
	if s.DelayedEvents > 0 && s.State == "active" {
		figures = append(figures, fmt.Sprintf("It has delayed %s until due.", plural(s.DelayedEvents, "event")))
	}
	return figures
}

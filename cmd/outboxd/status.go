package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/admin"
)

// statusCommand asks the instance that runs with the same environment.
func statusCommand(ctx context.Context, p *process, args []string) error {
	f, envFile := flags("status")
	asJSON := f.Bool("json", false, "as JSON")
	if err := p.parse(f, args); err != nil {
		return err
	}
	if err := p.load(*envFile); err != nil {
		return err
	}
	ctx, cancel := p.brief(ctx)
	defer cancel()
	body, err := p.askStatus(ctx)
	if err != nil {
		return err
	}
	if *asJSON {
		return p.print(string(bytes.TrimRight(body, "\n")) + "\n")
	}
	text, err := statusText(body)
	if err != nil {
		return err
	}
	return p.print(text)
}

func (p *process) askStatus(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	a, err := p.ask(ctx, http.MethodGet, "/status", p.cfg.HTTPViewToken, nil)
	switch {
	case err != nil:
		return nil, err
	case a.code == http.StatusUnauthorized:
		return nil, fault.Config(fault.CodeConfig, "Set OUTBOXD_HTTP_VIEW_TOKEN as the running instance has it.", nil, "%s asks for its view token", a.url)
	case a.code != http.StatusOK:
		return nil, fmt.Errorf("ask %s: it answers %d", a.url, a.code)
	}
	const fix = "Set OUTBOXD_HTTP_ADDR to this connector's address, or run the command with the environment of the connector you mean."
	var s struct{ Name, Sentence string }
	if err := json.Unmarshal(a.body, &s); err != nil || s.Sentence == "" {
		return nil, &fault.Error{Code: fault.CodeUnexpected, Exit: fault.ExitFailure, Found: "the service at " + a.url + " is not outboxd", Fix: fix}
	}
	if s.Name != p.cfg.Name {
		return nil, fault.Config(fault.CodeConfig, fix, nil, "%s belongs to connector %.64q, not %q", a.url, s.Name, p.cfg.Name)
	}
	return a.body, nil
}

// statusText is for people: the sentence, then what is behind it.
func statusText(body []byte) (string, error) {
	var s struct {
		Sentence  string
		Positions struct{ Read, Settled, Saved string }
		InFlight  struct {
			Events int
			Oldest *admin.Oldest
		} `json:"in_flight"`
		Unsaved int     `json:"unsaved_events"`
		Lag     float64 `json:"lag_seconds"`
		Counts  struct{ Read, Delivered uint64 }
		Parked  struct{ Aggregates, Events int }
	}
	if err := json.Unmarshal(body, &s); err != nil {
		return "", fmt.Errorf("parse the status: %w", err)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n\n", s.Sentence)
	for _, row := range [][2]string{
		{"read", s.Positions.Read}, {"confirmed", s.Positions.Settled}, {"saved", s.Positions.Saved},
		{"lag", (time.Duration(s.Lag * float64(time.Second))).Round(time.Millisecond).String()},
		{"in flight", fmt.Sprint(s.InFlight.Events)}, {"not saved", fmt.Sprint(s.Unsaved)},
		{"delivered", fmt.Sprintf("%d of %d read", s.Counts.Delivered, s.Counts.Read)},
	} {
		if row[1] == "" {
			row[1] = "none yet"
		}
		fmt.Fprintf(&b, "%-10s %s\n", row[0], row[1])
	}
	if n := s.Parked.Aggregates; n > 0 {
		fmt.Fprintf(&b, "%-10s %s in %s: outboxd parked list\n", "parked", count(s.Parked.Events, "event"), count(n, "entry"))
	}
	if o := s.InFlight.Oldest; o != nil {
		fmt.Fprintf(&b, "\n%s, since %s\n", o, o.Since.UTC().Format(time.RFC3339))
	}
	return b.String(), nil
}

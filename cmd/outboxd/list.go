package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source"
)

func newListCommand(p *process) *cobra.Command {
	var topics []string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the connectors in the checkpoint topics",
		Long: `List the connectors in the checkpoint topics, with the position, age and
state of each checkpoint. Only the Kafka settings are required.

It reads outboxd.checkpoints, every outboxd.checkpoints.NAME, and the topic in
OUTBOXD_CHECKPOINT. If one is unreadable, it lists the others and then fails.

SAVED BY is the host and address of the instance that saved last, or "-" if a
command or an earlier release did. AGE is the time since that save. A connector
saves only when its position changes, so an old checkpoint means a stopped
connector, a pause or an idle database. "outboxd status" on that host tells which.`,
		Example: `  OUTBOXD_KAFKA_BROKERS=host:9092 outboxd list
  outboxd list --topic billing.checkpoints --json`,
		RunE: p.withLoader(config.LoadKafka, func(ctx context.Context, _ string) error { return p.list(ctx, topics) }),
	}
	cmd.Flags().StringSliceVar(&topics, "topic", nil, "read only this `TOPIC`; may be repeated")
	p.addJSONFlag(cmd)
	return cmd
}

func (p *process) list(ctx context.Context, topics []string) error {
	for _, name := range topics { // only validates the names
		if _, err := p.cfg.WithCheckpoint("kafka:" + name); err != nil {
			return usageError("list: --topic %q %v", name, err)
		}
	}
	listings, err := ops.List(ctx, p.parts, topics)
	if err != nil {
		return err
	}
	result := newListResult(listings, time.Now())
	if err := p.printResult(result, result.String()); err != nil {
		return err
	}

	// The first error is returned, and so reported by the caller. The others are logged here.
	var firstErr error
	for _, listing := range listings {
		if listing.Err == nil {
			continue
		}
		if firstErr == nil {
			firstErr = listing.Err
		} else {
			p.log.Error("cannot list a checkpoint topic", zap.String("topic", listing.Topic), zap.Error(listing.Err))
		}
	}
	return firstErr
}

// listResult is what list prints.
type listResult struct {
	Connectors       []listedConnector `json:"connectors"`
	UnreadableTopics []string          `json:"unreadableTopics"`
}

// listedConnector is one line of the list. It shares JSON keys with `checkpoint show` where the meaning is the same.
type listedConnector struct {
	Name           string              `json:"name"`
	Topic          string              `json:"topic"`
	Position       source.Position     `json:"position"`
	PositionText   string              `json:"positionText"`
	SavedAt        *time.Time          `json:"savedAt"`
	SavedByHost    string              `json:"savedByHost,omitempty"`
	SavedByAddress string              `json:"savedByAddress,omitempty"`
	AgeSeconds     *int64              `json:"ageSeconds"`
	Intent         bool                `json:"intent"`
	Unfinished     *string             `json:"unfinished"` // names an unfinished recovery, teardown or cutover
	Paused         *checkpoint.Paused  `json:"paused"`
	Refused        *checkpoint.Refused `json:"refused"`
	ParkedEntries  int                 `json:"parkedEntries"`
	ParkedEvents   int                 `json:"parkedEvents"`
	Code           string              `json:"code,omitempty"` // the error code of a lost or unreadable checkpoint
}

func newListResult(listings []ops.TopicListing, now time.Time) listResult {
	result := listResult{Connectors: []listedConnector{}, UnreadableTopics: []string{}}
	for _, listing := range listings {
		if listing.Err != nil {
			result.UnreadableTopics = append(result.UnreadableTopics, listing.Topic)
		}
		for _, summary := range listing.Connectors {
			result.Connectors = append(result.Connectors, newListedConnector(summary, listing.Topic, now))
		}
	}
	slices.SortStableFunc(result.Connectors, func(a, b listedConnector) int { return strings.Compare(a.Name, b.Name) })
	return result
}

func newListedConnector(s topic.Summary, topicName string, now time.Time) listedConnector {
	c := s.Checkpoint
	if f := fault.As(s.Err); f != nil {
		return listedConnector{Name: c.Name, Topic: topicName, Code: f.Code}
	}
	age := max(0, int64(now.Sub(c.SavedAt).Seconds())) // the clocks may differ
	l := listedConnector{
		Name:          c.Name,
		Topic:         topicName,
		Position:      c.Position,
		Intent:        c.Intent(),
		Paused:        c.Paused,
		Refused:       c.Refused,
		ParkedEntries: s.ParkedEntries,
		ParkedEvents:  s.ParkedEvents,
		SavedAt:       &c.SavedAt,
		AgeSeconds:    &age,

		SavedByHost:    c.SavedBy().Host,
		SavedByAddress: c.SavedBy().Address,
	}
	if c.Position.Unfinished() != nil {
		l.Unfinished = new(c.Position.Kind())
	} else {
		l.PositionText = wiring.DescribePosition(c.Position)
	}
	return l
}

func (r listResult) String() string {
	if len(r.Connectors) == 0 {
		if len(r.UnreadableTopics) > 0 {
			return "" // there may be connectors, and the error follows
		}
		return "no connectors found\n"
	}

	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "NAME\tTOPIC\tSAVED BY\tAGE\tSTATE\tPOSITION")
	for _, c := range r.Connectors {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n",
			tableCell(c.Name), c.Topic, c.savedBy(), c.age(), tableCell(c.state()), tableCell(c.PositionText))
	}
	_ = w.Flush() // a strings.Builder does not fail
	if slices.ContainsFunc(r.Connectors, listedConnector.mayBeStopped) {
		b.WriteString("\n" + display.Wrap("A connector that has not saved for minutes is stopped, or its database is idle.") +
			display.Format(fault.Run("To see which, run this on the host that saved last:", "outboxd status").Fix))
	}
	return b.String()
}

// tableCell quotes a text that would break the table, such as one with a tab or a newline. It shows "" as a dash.
func tableCell(s string) string {
	if strings.ContainsFunc(s, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(s)
	}
	return cmp.Or(s, "-")
}

func (c listedConnector) savedBy() string {
	if c.SavedByAddress == "" {
		return tableCell(c.SavedByHost)
	}
	return c.SavedByHost + " (" + c.SavedByAddress + ")"
}

// mayBeStopped reports whether nothing explains an old checkpoint. While the database's log grows, a running connector
// saves at least once a minute.
func (c listedConnector) mayBeStopped() bool {
	return c.AgeSeconds != nil && *c.AgeSeconds >= 2*60 && c.Paused == nil
}

func (c listedConnector) age() string {
	if c.AgeSeconds == nil {
		return "-"
	}
	const minute, hour, day = 60, 60 * 60, 24 * 60 * 60
	s := *c.AgeSeconds
	switch {
	case s < 2*minute:
		return fmt.Sprintf("%ds", s)
	case s < 2*hour:
		return fmt.Sprintf("%dm", s/minute)
	case s < 2*day:
		return fmt.Sprintf("%dh", s/hour)
	default:
		return fmt.Sprintf("%dd", s/day)
	}
}

// state returns the conditions that keep events from being published.
func (c listedConnector) state() string {
	var states []string
	if c.Code != "" {
		states = append(states, c.Code)
	}
	if c.Intent {
		states = append(states, "first start unfinished")
	}
	if c.Unfinished != nil {
		states = append(states, *c.Unfinished+" unfinished")
	}
	if c.Paused != nil {
		states = append(states, "paused")
	}
	if c.Refused != nil && !c.Refused.Skip {
		states = append(states, "event rejected")
	}
	if c.ParkedEntries > 0 {
		events := max(c.ParkedEvents, c.ParkedEntries) // each entry has at least one
		states = append(states, plural(events, "event")+" parked")
	}
	return strings.Join(states, ", ")
}

package routing

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/preset"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/tenant"
)

// Delays finds the messages that are not due yet, in the tables whose preset has a preset.Delay. It is no part of the
// router, whose results must not depend on the time. It is not safe for concurrent use.
type Delays struct {
	cfg    *config.Config
	tables map[*source.Table]*delayColumns // nil for a table without delays
}

// delayColumns is a preset.Delay, bound to one version of a table.
type delayColumns struct {
	preset.Delay
	column, created int    // created may be -1
	quotedMember    []byte // finds the rows that are worth parsing
	zone            *time.Location
}

// NewDelays returns the Delays of the configured tables.
func NewDelays(c *config.Config) *Delays {
	return &Delays{cfg: c, tables: map[*source.Table]*delayColumns{}}
}

// Reject returns route, but rejecting the rows that are not due.
func (d *Delays) Reject(route RouteFunc) RouteFunc {
	hasDelays := func(e config.Event) bool { return preset.Named(e.Preset).Delay.Column != "" }
	if !slices.ContainsFunc(EventSettings(d.cfg), hasDelays) {
		return route
	}
	return func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
		for i := range rows {
			refusal := d.Refusal(&rows[i], rows[i].Tx.Loose)
			if refusal == nil {
				continue
			}
			// The row is routed too, because later events of its aggregate can wait behind it only if its key is known.
			routed, err := route(rows[:i+1], dst)
			if err != nil {
				return routed, err
			}
			m := &routed[len(routed)-1]
			refusal.ID = m.ID
			refusal.Message = &sink.Message{ID: m.ID, Table: m.Table, Topic: m.Topic, TopicFix: m.TopicFix, Key: m.Key}
			return routed[:len(routed)-1], fmt.Errorf("route row: %w", refusal)
		}
		return route(rows, dst)
	}
}

// Refusal returns nil unless a row is a delayed message that is not due. fromTable means that the row was read from its
// table, so that its commit time is unknown.
func (d *Delays) Refusal(row *source.Row, fromTable bool) *sink.Refusal {
	due := d.Due(row, fromTable)
	if due.IsZero() || !due.After(time.Now()) {
		return nil
	}
	return &sink.Refusal{
		Reason: sink.ReasonNotDue,
		Due:    due,
		Detail: fmt.Sprintf("the message in %s is delayed until %s", row.Table, due.UTC().Format(time.RFC3339)),
		Advice: fault.Join(
			fault.Do("Set OUTBOXD_ON_REJECT=dead-letter to park such messages, publish other events meanwhile, and release them when they are due."),
			cmdline.RestartFix,
			fault.Do("Otherwise the first retry or restart after that time publishes it.")),
	}
}

// Due returns the time at which a row is due, or zero if it has no delay. fromTable is as for Refusal.
func (d *Delays) Due(row *source.Row, fromTable bool) time.Time {
	columns := d.columnsOf(row.Table)
	if columns == nil || len(row.Values) != len(row.Table.Columns) {
		return time.Time{}
	}
	return columns.due(row, fromTable)
}

func (d *Delays) columnsOf(t *source.Table) *delayColumns {
	columns, known := d.tables[t]
	if known {
		return columns
	}
	if len(d.tables) > 2*tenant.Limit { // each version of a table is another key
		clear(d.tables)
	}
	event, _ := d.cfg.EventOf(t.Schema, t.Name)
	delay := preset.Named(event.Preset).Delay
	find := func(name string) int {
		return slices.IndexFunc(t.Columns, func(c source.Column) bool { return name != "" && creation.Fold(c.Name) == creation.Fold(name) })
	}
	if column := find(delay.Column); column >= 0 {
		columns = &delayColumns{Delay: delay, column: column, created: find(delay.Created), zone: cmp.Or(event.TimestampZone, time.UTC)}
		if delay.Member != "" {
			columns.quotedMember = []byte(strconv.Quote(delay.Member))
		}
	}
	d.tables[t] = columns
	return columns
}

// due returns the time at which a row is due, or zero if it has no delay. It allocates only for a delayed row.
//
// The row's times may lack a zone. Their difference does not depend on that, so it is added to the commit time. For a
// row from a table, the time at which it was read stands in for the commit, and the row's own times may be earlier.
func (c *delayColumns) due(row *source.Row, fromTable bool) time.Time {
	value := row.Values[c.column].Data
	var createdText []byte
	if c.created >= 0 {
		createdText = row.Values[c.created].Data
	}
	if len(value) == 0 || bytes.Equal(value, createdText) || !bytes.Contains(value, c.quotedMember) {
		return time.Time{}
	}

	text := string(value)
	if c.Member != "" {
		text = c.member(value)
	}
	created, stated := c.parseTime(string(createdText)), c.parseTime(text)
	delay, isSpan := parseTimeSpan(text)
	switch {
	case isSpan:
		stated = created.Add(delay)
	case stated.IsZero() || created.IsZero():
		return stated
	default:
		delay = stated.Sub(created)
	}
	if delay <= 0 {
		return time.Time{}
	}
	afterCommit := row.Tx.CommitAt.Add(delay)
	if fromTable && (stated.Before(afterCommit) || row.Tx.CommitAt.IsZero()) {
		return stated
	}
	return afterCommit
}

// member returns the delay's member of a JSON object, or of that object's member Headers. It returns "" if there is none.
func (c *delayColumns) member(document []byte) string {
	var members map[string]any
	if c.InHeaders {
		var envelope struct{ Headers map[string]any }
		_ = json.Unmarshal(document, &envelope) // the router rejects a malformed one
		members = envelope.Headers
	} else {
		_ = json.Unmarshal(document, &members)
	}
	text, _ := members[c.Member].(string)
	return text
}

// parseTime returns zero for text that is not a time.
func (c *delayColumns) parseTime(text string) time.Time {
	for _, layout := range []string{time.DateTime, time.DateTime + "Z07", time.DateTime + "Z07:00", time.RFC3339} {
		if at, err := time.ParseInLocation(layout, text, c.zone); err == nil {
			return at
		}
	}
	return time.Time{}
}

// timeSpan matches .NET's text for a positive TimeSpan, such as 3.04:05:06.5000000.
var timeSpan = regexp.MustCompile(`^(?:(\d{1,5})\.)?(\d\d):(\d\d):(\d\d(?:\.\d+)?)$`)

func parseTimeSpan(text string) (time.Duration, bool) {
	parts := timeSpan.FindStringSubmatch(text)
	if parts == nil {
		return 0, false
	}
	days, _ := strconv.Atoi(parts[1]) // 0 if there are none
	clock, err := time.ParseDuration(parts[2] + "h" + parts[3] + "m" + parts[4] + "s")
	return time.Duration(days)*24*time.Hour + clock, err == nil
}

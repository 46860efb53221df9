package main

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/wiring"
)

// checkpointJSON returns what the checkpoint commands print with --json.
func checkpointJSON(c checkpoint.Checkpoint, store string) map[string]any {
	var unfinished any // null, or the interrupted operation that has left a placeholder in place of the position
	if c.Position.Unfinished() != nil {
		unfinished = c.Position.Kind()
	}
	return map[string]any{
		"name":         c.Name,
		"position":     c.Position,
		"positionText": wiring.DescribePosition(c.Position),
		"intent":       c.Intent(),
		"savedAt":      c.SavedAt,
		"store":        store,
		"parked":       c.Parked,
		"refused":      c.Refused,
		"paused":       c.Paused,
		"exclusions":   summarizeLedger(c),
		"unfinished":   unfinished,
	}
}

// checkpointText returns what the checkpoint commands print without --json.
func checkpointText(c checkpoint.Checkpoint, store string) string {
	var b strings.Builder
	row := labeledRows(&b, 9)
	row("name", "%s", c.Name)
	if c.Intent() {
		row("position", "none: the first start has not completed")
	} else if f := fault.As(c.Position.Unfinished()); f != nil { // a recovery, teardown or cutover has not finished
		row("position", "none: %s", f.Summary())
		for _, step := range f.Fix {
			row("next", "%s", cmp.Or(step.Text, "Run:"))
			for _, command := range step.Commands {
				row("", "  %s", command)
			}
		}
	} else {
		row("position", "%s", c.Position) // encoded, because scripts pass it to checkpoint set --to
		row("readable", "%s", wiring.DescribePosition(c.Position))
	}
	row("saved at", "%s", c.SavedAt.Format(time.RFC3339Nano))
	row("store", "%s", store)

	if r := c.Refused; r != nil {
		if r.Behind != "" { // publishing stopped at an entry of the log, not at a row
			row("rejected", "log entry %s of %s: %s", r.ID, cmp.Or(r.Table, "an unknown table"), r.Reason)
		} else {
			row("rejected", "event %q of %s, row %d of transaction %s: %s",
				cmdline.EventID(r.ID), r.Table, r.Row, r.Tx, r.Reason)
		}
	}
	if p := c.Paused; p != nil {
		row("paused", "by %s since %s, until outboxd resume: %s", p.By, p.At.Format(time.RFC3339), p.Why)
	}
	if n := len(c.Parked); n > 0 {
		row("parked", "%s", plural(n, "entry"))
	}
	if !c.Intent() {
		for _, line := range exclusionLines(c) {
			row("excluded", "%s", line)
		}
	}
	return b.String()
}

// tableExclusions summarizes the ledger of one table, for `outboxd checkpoint show`.
type tableExclusions struct {
	Table      string      `json:"table"`
	Recorded   bool        `json:"recorded"` // false: the table has no ledger, so no row is proven delivered
	Exclusions []exclusion `json:"exclusions"`
}

type exclusion struct {
	Kind       string    `json:"kind"`
	At         time.Time `json:"at"`
	Reason     string    `json:"reason,omitempty"`
	Accepted   bool      `json:"accepted"` // an operator chose to leave the rows unpublished
	Rows       int64     `json:"rows"`     // a minimum if Partial
	Partial    bool      `json:"partial"`  // any row up to MaxID and MaxCreated may be excluded
	MaxID      *int64    `json:"maxId,omitempty"`
	MaxCreated time.Time `json:"maxCreated,omitzero"`
}

// summarizeLedger returns the tables in order of name. It returns nil if there is no usable ledger.
func summarizeLedger(c checkpoint.Checkpoint) (tables []tableExclusions) {
	state, err := evidence.Load(c)
	if err != nil {
		return nil
	}
	for _, name := range state.Tables() {
		t := tableExclusions{Table: name, Recorded: state.Recorded(name), Exclusions: []exclusion{}}
		for _, e := range state.Exclusions(name) {
			t.Exclusions = append(t.Exclusions, exclusion{
				Kind:       string(e.Kind),
				At:         e.At,
				Reason:     e.Reason,
				Accepted:   e.Accepted,
				Rows:       e.Rows.IDs.Len(),
				Partial:    e.Rows.Partial,
				MaxID:      e.Rows.MaxID,
				MaxCreated: e.Rows.MaxCreated,
			})
		}
		tables = append(tables, t)
	}
	return tables
}

// exclusionLines describes a ledger, with one line for each exclusion.
func exclusionLines(c checkpoint.Checkpoint) (lines []string) {
	tables := summarizeLedger(c)
	if tables == nil {
		return []string{"not recorded, so no row can be proven delivered"}
	}
	for _, t := range tables {
		if !t.Recorded {
			lines = append(lines, t.Table+": not recorded, so no row can be proven delivered")
		} else if len(t.Exclusions) == 0 {
			lines = append(lines, t.Table+": no rows")
		}
		for _, e := range t.Exclusions {
			lines = append(lines, t.Table+": "+e.String())
		}
	}
	return lines
}

func (e exclusion) String() string {
	rows := plural(e.Rows, "row")
	if e.Partial {
		var bounds []string
		if e.MaxID != nil {
			bounds = append(bounds, fmt.Sprintf("up to id %d", *e.MaxID))
		}
		if !e.MaxCreated.IsZero() {
			bounds = append(bounds, "created by "+e.MaxCreated.Format(time.RFC3339Nano))
		}
		rows = "rows " + strings.Join(bounds, " and ")
		if bounds == nil {
			rows = "all rows, until the connector can read the table at a start"
		}
	}
	text := fmt.Sprintf("%s at %s: %s", strings.ReplaceAll(e.Kind, "_", " "), e.At.Format(time.RFC3339), rows)
	if e.Accepted {
		text += ", accepted"
	}
	if e.Reason != "" {
		text += fmt.Sprintf(" (%q)", e.Reason)
	}
	return text
}

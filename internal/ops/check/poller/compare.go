package poller

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/preset"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// plainAlias matches the name of a header or a member that a setting can have without escapes.
var plainAlias = regexp.MustCompile(`^[\w.-]+$`)

// maxShownBytes limits a value that is shown on request.
const maxShownBytes = 2000

// comparison looks for the settings with which outboxd makes the same records as the poller. It tries only the formats
// and placements that exist, and keeps a change only if it makes a part equal in every pair.
type comparison struct {
	config *config.Config
	table  *source.Table
	pairs  []*event
	fields []field

	changes     []setting // that have been kept
	key         string    // the value for Report.Keys, if the table has no key column
	partitioner string    // the poller's, if it is another
	differences []string  // clauses
	unsolved    []fault.Advice
	remarks     []string // differences that need no change
}

// sameFunc reports whether a part of outboxd's record equals that of a pair.
type sameFunc func(ours *sink.Message, e *event) bool

// compare finds how outboxd's records would differ from those of the pairs.
func compare(c *config.Config, pairs []*event, marks []mark, showPayload bool) *comparison {
	t := pairs[0].row.Table
	mapping, _ := routing.Describe(c, t)
	comp := &comparison{config: c, table: t, pairs: pairs, fields: fieldsOf(t, mapping.Payload, pairs, marks)}
	comp.compareKeys()
	if len(comp.unsolved) == 0 { // another key has another partition anyway
		comp.comparePartitions()
	}
	comp.compareValues(showPayload)
	comp.compareHeaders()
	comp.noteRespelledTimes()
	return comp
}

// noteMissing adds the number of sent rows whose records were not found.
func (c *comparison) noteMissing(missing int) {
	if missing > 0 {
		c.differences = append(c.differences, fmt.Sprintf("%d marked rows have no record with their payload in outboxd's topics", missing))
		c.unsolved = append(c.unsolved, whyMissing)
	}
}

func (c *comparison) result() preflight.Result {
	t := c.table
	if len(c.differences) == 0 {
		found := fmt.Sprintf("consumers would get the same records as from the poller, for %d recent rows of %s", len(c.pairs), t)
		return preflight.OK(recordCheck, strings.Join(append([]string{found}, c.remarks...), "; "))
	}
	r := preflight.Warn(recordCheck, fmt.Sprintf("the records of %s would differ from the poller's: %s",
		t, strings.Join(slices.Concat(c.differences, c.remarks), "; ")))
	event, prefix := c.config.EventOf(t.Schema, t.Name)
	if fitting, found := preset.Match(t); found && event.Preset == "" && len(c.unsolved) > 0 {
		r.Add(fault.Run(fmt.Sprintf("The table looks like the outbox of %s, so set this and check again:", fitting.Framework),
			lines(prefix, []setting{{"PRESET", fitting.Name}})...), fault.Do("If the records still differ:"))
		r.Add(c.unsolved...)
		return r
	}
	r.Add(c.unsolved...)
	settings := lines(prefix, c.changes)
	if c.partitioner != "" { // all tables share it
		settings = append(settings, lines(config.Prefix, []setting{{"KAFKA_PARTITIONER", c.partitioner}})...)
	}
	if len(settings) > 0 {
		text := "To make them equal, set:"
		if len(c.unsolved) > 0 {
			text = "To make the other parts equal, set:"
		}
		r.Add(fault.Run(text, settings...))
	}
	return r
}

// settled returns the table's entry in Report.Settled.
func (c *comparison) settled() *config.Config {
	var declined []setting
	event, _ := c.config.EventOf(c.table.Schema, c.table.Name)
	if _, found := preset.Match(c.table); found && event.Preset == "" {
		declined = append(declined, setting{"PRESET", config.None})
	}
	if mapping, _ := routing.Describe(c.config, c.table); mapping.AggregateID == "" && c.hasKeys() {
		declined = append(declined, setting{"COLUMN_AGGREGATE_ID", config.None})
	}
	settled, err := configWith(c.config, c.table, append(declined, c.changes...))
	if err != nil {
		return c.config
	}
	return settled
}

// with returns the changes so far, and more.
func (c *comparison) with(more ...setting) []setting {
	kept := slices.DeleteFunc(slices.Clone(c.changes), func(s setting) bool {
		return slices.ContainsFunc(more, func(other setting) bool { return other.name == s.name })
	})
	return append(kept, more...)
}

// route returns outboxd's records with the changes so far, and more. A row without a key still gets a record.
func (c *comparison) route(more ...setting) route {
	return newRoute(c.config, c.table, append(c.with(more...), setting{"ON_NULL_KEY", "null"}))
}

// firstDifference returns a pair in which a part differs, with outboxd's record, or nil.
func (c *comparison) firstDifference(same sameFunc, more ...setting) (*event, sink.Message) {
	route := c.route(more...)
	for _, e := range c.pairs {
		if ours, ok := route(e.row); !ok || !same(&ours, e) {
			return e, ours
		}
	}
	return nil, sink.Message{}
}

// try keeps some changes if they make a part equal.
func (c *comparison) try(same sameFunc, more ...setting) bool {
	if e, _ := c.firstDifference(same, more...); e != nil {
		return false
	}
	c.changes = c.with(more...)
	return true
}

// placing returns OUTBOXD_COLUMN_PLACEMENT with more entries. Each replaces one that has its place and name.
func (c *comparison) placing(more ...config.Placement) setting {
	changed, _ := configWith(c.config, c.table, c.changes) // they have been tried
	list := slices.DeleteFunc(slices.Clone(changed.Placement), func(old config.Placement) bool {
		return slices.ContainsFunc(more, func(p config.Placement) bool {
			samePlace := p.Place == old.Place || p.HeaderName() != "" && old.HeaderName() != "" // that may be a constant
			return samePlace && cmp.Or(p.Alias, p.Column) == cmp.Or(old.Alias, old.Column)
		})
	})
	return setting{"COLUMN_PLACEMENT", config.FormatPlacement(append(list, more...))}
}

// noteRespelledTimes adds a remark on the members and headers that are equal only as instants. A consumer with a fixed
// pattern for times would notice.
func (c *comparison) noteRespelledTimes() {
	names := map[string]bool{}
	note := func(name, ours, theirs string) {
		if ours != theirs && sameInstant(ours, theirs) {
			names[name] = true
		}
	}
	route := c.route()
	for _, e := range c.pairs {
		ours, _ := route(e.row)
		theirs := members(e.record.Value)
		for name, member := range members(ours.Value) {
			note(name, scalar(member), scalar(theirs[name]))
		}
		for _, h := range ours.Headers {
			value, _ := e.record.Header(h.Name)
			note(h.Name, string(h.Value), string(value))
		}
	}
	if len(names) > 0 {
		c.remarks = append(c.remarks, fmt.Sprintf("outboxd writes the instant in %s in another way, such as in UTC or with trailing zeros", quoted(slices.Sorted(maps.Keys(names)))))
	}
}

func (c *comparison) hasKeys() bool {
	return slices.ContainsFunc(c.pairs, func(e *event) bool { return e.record.Key != nil })
}

func (c *comparison) compareKeys() {
	if !c.hasKeys() {
		c.remarks = append(c.remarks, "its records have no key, and outboxd's have one")
		c.key = config.None
		return
	}
	same := func(ours *sink.Message, e *event) bool { return bytes.Equal(ours.Key, e.record.Key) }
	if c.try(same) {
		c.key = config.None
		return
	}
	key := func(e *event) string { return string(e.record.Key) }
	for _, f := range c.origins("key", key, c.fitting(key)) {
		changes := []setting{{"COLUMN_AGGREGATE_ID", f.setting}}
		if slices.ContainsFunc(c.pairs, func(e *event) bool { return e.record.Key == nil }) {
			changes = append(changes, setting{"ON_NULL_KEY", "null"})
		}
		if c.try(same, changes...) {
			c.differences = append(c.differences, "its key is "+f.setting)
			c.key = f.setting
			return
		}
	}
	if c.try(same, setting{"KEY_FORMAT", "connect-json"}) {
		c.differences = append(c.differences, "its key is in JSON")
		c.key = config.None
		return
	}

	if fitting := c.fitting(key); len(fitting) > 0 && !c.varies(key) {
		var names []string
		for _, f := range fitting {
			names = append(names, f.setting)
		}
		_, prefix := c.config.EventOf(c.table.Schema, c.table.Name)
		c.differences = append(c.differences, "its key is not outboxd's, and is the same in all sampled records, which fits "+abridged(names))
		c.unsolved = append(c.unsolved, fault.Do("Equal keys do not show where they come from. Set %sCOLUMN_AGGREGATE_ID to the column that the poller uses.", prefix))
		return
	}

	difference := "its key is not outboxd's, nor any column or member of the payload"
	if several := c.keyMembers(); len(several) > 0 {
		difference = "its key is " + strings.Join(several, " in some records and ") + " in others"
	}
	c.differences = append(c.differences, difference)
	c.unsolved = append(c.unsolved, fault.Do("Another key moves events to other partitions, so give the table a column with the poller's key."), seePage("migrate/polling-relay.md#the-key"))
}

// keyMembers returns a few members of the payloads that have all the keys between them, or nil.
func (c *comparison) keyMembers() (names []string) {
	const most = 4
	candidates := c.fieldsWhere(func(f field) bool {
		for e, text := range f.texts {
			if f.form == payloadMember && text == string(e.record.Key) {
				return true
			}
		}
		return false
	})
	rest := c.pairs
	for len(rest) > 0 && len(names) < most {
		best, fewest := field{}, rest
		for _, f := range candidates {
			others := slices.DeleteFunc(slices.Clone(rest), func(e *event) bool { return f.texts[e] == string(e.record.Key) })
			if len(others) < len(fewest) {
				best, fewest = f, others
			}
		}
		if best.name == "" {
			return nil
		}
		names, rest = append(names, best.setting), fewest
	}
	if len(rest) > 0 || len(names) < 2 {
		return nil
	}
	slices.Sort(names)
	return names
}

func quoted(names []string) string {
	parts := make([]string, len(names))
	for i, name := range names {
		parts[i] = fmt.Sprintf("%q", name)
	}
	return abridged(parts)
}

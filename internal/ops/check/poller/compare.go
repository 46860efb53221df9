package poller

import (
	"bytes"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/preset"
	"github.com/outboxd/outboxd/internal/contract/finding"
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
	unsolved    []advice.Advice
	remarks     []string // differences that need no change
}

// sameFunc reports whether a part of outboxd's record equals that of a pair.
type sameFunc func(ours *sink.Message, e *event) bool

// compare finds how outboxd's records would differ from those of the pairs.
func compare(c *config.Config, pairs []*event, marks []mark, showPayload bool) *comparison {
	t := pairs[0].row.Table
	for _, e := range pairs {
		e.members = members([]byte(e.payload))
	}
	comp := &comparison{config: c, table: t, pairs: pairs, fields: fieldsOf(t, pairs, marks)}
	comp.compareKeys()
	if len(comp.unsolved) == 0 { // another key has another partition anyway
		comp.comparePartitions()
	}
	comp.compareValues(showPayload)
	comp.compareHeaders()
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
		return finding.OK(recordCheck, strings.Join(append([]string{found}, c.remarks...), "; "))
	}
	r := finding.Warn(recordCheck, fmt.Sprintf("the records of %s would differ from the poller's: %s",
		t, strings.Join(slices.Concat(c.differences, c.remarks), "; ")))
	event, prefix := c.config.EventOf(t.Schema, t.Name)
	if fitting, found := preset.Match(t); found && event.Preset == "" && len(c.unsolved) > 0 {
		finding.Advise(&r, advice.Run(fmt.Sprintf("The table looks like the outbox of %s, so set this and check again:", fitting.Framework),
			lines(prefix, []setting{{"PRESET", fitting.Name}})...), advice.Do("If the records still differ:"))
		finding.Advise(&r, c.unsolved...)
		return r
	}
	finding.Advise(&r, c.unsolved...)
	settings := lines(prefix, c.changes)
	if c.partitioner != "" { // all tables share it
		settings = append(settings, lines(config.Prefix, []setting{{"KAFKA_PARTITIONER", c.partitioner}})...)
	}
	if len(settings) > 0 {
		text := "To make them equal, set:"
		if len(c.unsolved) > 0 {
			text = "To make the other parts equal, set:"
		}
		finding.Advise(&r, advice.Run(text, settings...))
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

// placing returns OUTBOXD_COLUMN_PLACEMENT with its present entries, and more.
func (c *comparison) placing(more ...string) setting {
	if i := slices.IndexFunc(c.changes, func(s setting) bool { return s.name == "COLUMN_PLACEMENT" }); i >= 0 {
		return setting{"COLUMN_PLACEMENT", strings.Join(append([]string{c.changes[i].value}, more...), ",")}
	}
	var entries []string
	event, _ := c.config.EventOf(c.table.Schema, c.table.Name)
	for _, p := range event.Placement {
		if entry := strings.TrimSuffix(p.Column+":"+p.Place+":"+p.Alias, ":"); !slices.Contains(more, entry) {
			entries = append(entries, entry)
		}
	}
	return setting{"COLUMN_PLACEMENT", strings.Join(append(entries, more...), ",")}
}

// placement returns the entry that puts a field in a place, under a name.
func placement(f field, place, name string) string {
	if f.column < 0 {
		return "payload:" + f.String() + ":" + place + ":" + name
	}
	return strings.TrimSuffix(f.name+":"+place+":"+name, ":"+f.name)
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
	for _, f := range c.origins("key", key) {
		changes := []setting{{"COLUMN_AGGREGATE_ID", f.String()}}
		if slices.ContainsFunc(c.pairs, func(e *event) bool { return e.record.Key == nil }) {
			changes = append(changes, setting{"ON_NULL_KEY", "null"})
		}
		if c.try(same, changes...) {
			c.differences = append(c.differences, "its key is "+f.String())
			c.key = f.String()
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
			names = append(names, f.String())
		}
		_, prefix := c.config.EventOf(c.table.Schema, c.table.Name)
		c.differences = append(c.differences, "its key is not outboxd's, and is the same in all sampled records, which fits "+abridged(names))
		c.unsolved = append(c.unsolved, advice.Do("Equal keys do not show where they come from. Set %sCOLUMN_AGGREGATE_ID to the column that the poller uses.", prefix))
		return
	}

	difference := "its key is not outboxd's, nor any column or member of the payload"
	if several := c.keyMembers(); len(several) > 0 {
		difference = "its key is " + strings.Join(several, " in some records and ") + " in others"
	}
	c.differences = append(c.differences, difference)
	c.unsolved = append(c.unsolved, advice.Do("Another key moves events to other partitions, so give the table a column with the poller's key."), seePage("#the-key"))
}

// keyMembers returns a few members of the payloads that have all the keys between them, or nil.
func (c *comparison) keyMembers() (names []string) {
	const most = 4
	rest := c.pairs
	for len(rest) > 0 && len(names) < most {
		best, fewest := field{}, rest
		for _, f := range c.fields {
			others := slices.DeleteFunc(slices.Clone(rest), func(e *event) bool { return f.text(e) == string(e.record.Key) })
			if f.column < 0 && len(others) < len(fewest) {
				best, fewest = f, others
			}
		}
		if best.name == "" {
			return nil
		}
		names, rest = append(names, best.String()), fewest
	}
	if len(rest) > 0 || len(names) < 2 {
		return nil
	}
	slices.Sort(names)
	return names
}

func (c *comparison) compareValues(showPayload bool) {
	same := func(ours *sink.Message, e *event) bool { return canonical(ours.Value) == canonical(e.record.Value) }
	e, ours := c.firstDifference(same)
	if e == nil {
		return
	}
	difference := fmt.Sprintf("its value is %s, and outboxd's is %s", shape(e.record.Value, e.payload), shape(ours.Value, e.payload))
	if showPayload {
		difference += fmt.Sprintf(", such as %.*q and %.[1]*[3]q", maxShownBytes, e.record.Value, ours.Value)
	}
	c.differences = append(c.differences, difference)

	envelope := c.envelopePlacements()
	for _, format := range []string{"raw", "connect-json", "envelope"} {
		changes := []setting{{"PAYLOAD_FORMAT", format}}
		if format == "connect-json" && len(envelope) > 0 {
			changes = append(changes, c.placing(envelope...))
		}
		for _, expand := range [][]setting{nil, {{"EXPAND_JSON", "true"}}, {{"EXPAND_JSON", "false"}}} {
			if c.try(same, slices.Concat(changes, expand)...) {
				return
			}
		}
	}
	c.unsolved = append(c.unsolved, advice.Do("check found no format that makes the values equal."), seePage("#the-value"))
}

// envelopePlacements returns the entries for the members that the poller's values have beside the payload, or nil if
// one is no field of the row.
func (c *comparison) envelopePlacements() (entries []string) {
	values := map[*event]map[string]any{}
	for _, e := range c.pairs {
		values[e] = members(e.record.Value)
	}
	for _, name := range slices.Sorted(maps.Keys(values[c.pairs[0]])) {
		if name == "payload" {
			continue
		}
		origins := c.origins(name, func(e *event) string { return scalar(values[e][name]) })
		if len(origins) == 0 || !plainAlias.MatchString(name) {
			return nil
		}
		entries = append(entries, placement(origins[0], "envelope", name))
	}
	return entries
}

// compareHeaders looks for each of the poller's headers. outboxd's own are no difference, since a recovery needs the id.
func (c *comparison) compareHeaders() {
	var names []string
	for _, e := range c.pairs {
		for _, h := range e.record.Headers {
			if !slices.Contains(names, h.Name) {
				names = append(names, h.Name)
			}
		}
	}
	var lacking, unexplained []string
	for _, name := range names {
		hasTheirs := func(ours *sink.Message, e *event) bool { // the topic may also have records of an earlier switch
			_, has := e.record.Header(name)
			return !has || sameHeader(name)(ours, e)
		}
		if e, _ := c.firstDifference(hasTheirs); e != nil {
			lacking = append(lacking, name)
		}
	}
	for _, name := range lacking {
		if !c.addHeader(name) {
			unexplained = append(unexplained, name)
		}
	}
	empty := slices.DeleteFunc(names, func(name string) bool {
		e, _ := c.firstDifference(lacksAlike(name))
		return e == nil
	})
	if len(empty) > 0 {
		c.remarks = append(c.remarks, "where its records have no header "+quoted(empty)+", outboxd's have one without a value")
	}
	if len(lacking) > 0 {
		c.differences = append(c.differences, "its headers "+quoted(lacking)+" are missing or different in outboxd's")
	}
	if len(unexplained) > 0 {
		c.unsolved = append(c.unsolved, advice.Do("check found no column for %s.", quoted(unexplained)), seePage("#headers"))
	}
}

// addHeader looks for a change that gives outboxd's records one of the poller's headers.
func (c *comparison) addHeader(name string) bool {
	same := sameHeader(name)
	if c.try(same) { // an earlier change has added it too
		return true
	}
	theirs := func(e *event) string {
		value, _ := e.record.Header(name)
		return string(value)
	}
	for _, f := range c.origins(name, theirs) {
		if plainAlias.MatchString(name) && c.try(same, c.placing(placement(f, "header", name))) {
			return true
		}
	}
	// A column of headers must add none that the poller does not send.
	before := c.route()
	addsOnlyTheirs := func(ours *sink.Message, e *event) bool {
		old, _ := before(e.row)
		return same(ours, e) && !slices.ContainsFunc(ours.Headers, func(h sink.Header) bool {
			_, isTheirs := e.record.Header(h.Name)
			return !isTheirs && !slices.ContainsFunc(old.Headers, func(o sink.Header) bool { return o.Name == h.Name })
		})
	}
	for _, f := range c.fields {
		if f.column >= 0 && c.try(addsOnlyTheirs, setting{"COLUMN_HEADERS", f.name}) {
			return true
		}
	}
	return false
}

// sameHeader compares the headers with one name. A null header equals an absent one.
func sameHeader(name string) sameFunc {
	return func(ours *sink.Message, e *event) bool {
		theirs, _ := e.record.Header(name)
		found := false
		for _, h := range ours.Headers {
			if h.Name == name && !bytes.Equal(h.Value, theirs) {
				return false
			}
			found = found || h.Name == name
		}
		return found || theirs == nil
	}
}

// lacksAlike is false for a null header in place of one that the poller's record does not have.
func lacksAlike(name string) sameFunc {
	return func(ours *sink.Message, e *event) bool {
		_, has := e.record.Header(name)
		return has || !slices.ContainsFunc(ours.Headers, func(h sink.Header) bool { return h.Name == name && h.Value == nil })
	}
}

func quoted(names []string) string {
	parts := make([]string, len(names))
	for i, name := range names {
		parts[i] = fmt.Sprintf("%q", name)
	}
	return abridged(parts)
}

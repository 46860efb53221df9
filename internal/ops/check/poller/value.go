package poller

import (
	"fmt"
	"maps"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/sink"
)

func sameValue(ours *sink.Message, e *event) bool {
	if differing, areObjects := differingMembers(ours.Value, e.record.Value); areObjects {
		return len(differing) == 0
	}
	return canonical(ours.Value) == canonical(e.record.Value)
}

func (c *comparison) compareValues(showPayload bool) {
	e, ours := c.firstDifference(sameValue)
	if e == nil {
		return
	}
	difference := describeValues(ours.Value, e)
	if showPayload {
		difference += fmt.Sprintf(", such as %.*q and %.[1]*[3]q", maxShownBytes, e.record.Value, ours.Value)
	}
	c.differences = append(c.differences, difference)

	envelope, unexplained := c.envelopePlacements()
	for _, format := range []string{"raw", "connect-json", "envelope"} {
		changes := []setting{{"PAYLOAD_FORMAT", format}}
		if format == "connect-json" && len(envelope) > 0 {
			changes = append(changes, c.placing(envelope...))
		}
		for _, expand := range [][]setting{nil, {{"EXPAND_JSON", "true"}}, {{"EXPAND_JSON", "false"}}} {
			if c.try(sameValue, slices.Concat(changes, expand)...) {
				return
			}
		}
	}
	fix := fault.Do("check found no format that makes the values equal.")
	if len(unexplained) > 0 {
		fix = fault.Do("check found no format that makes the values equal, because no column gives %s as the poller writes it.", quoted(unexplained))
	}
	c.unsolved = append(c.unsolved, fix, seePage("migrate/polling-relay.md#the-value"))
}

// describeValues says how the poller's value differs from outboxd's, without showing either.
func describeValues(ours []byte, e *event) string {
	theirShape, ourShape := shape(e.record.Value, e.payload), shape(ours, e.payload)
	if theirShape != ourShape {
		return fmt.Sprintf("its value is %s, and outboxd's is %s", theirShape, ourShape)
	}
	if differing, areObjects := differingMembers(ours, e.record.Value); areObjects {
		return "its value differs from outboxd's in " + quoted(differing)
	}
	return "its value differs from outboxd's, although each is " + ourShape
}

// envelopePlacements returns the entries for the members that the poller's values have beside the payload, and the
// members that no entry gives.
func (c *comparison) envelopePlacements() (entries []config.Placement, unexplained []string) {
	values := map[*event]map[string]any{}
	for _, e := range c.pairs {
		values[e] = members(e.record.Value)
	}
	first := values[c.pairs[0]]
	if _, isEnvelope := first["payload"]; !isEnvelope {
		return nil, nil
	}
	for _, name := range slices.Sorted(maps.Keys(first)) {
		if name == "payload" {
			continue
		}
		if entry, found := c.memberPlacement(name, values); found {
			entries = append(entries, entry)
		} else {
			unexplained = append(unexplained, name)
		}
	}
	return entries, unexplained
}

// memberPlacement looks for the entry that gives one member of the poller's values. It tries every column, because an
// envelope has a time or a boolean in another form than the row.
func (c *comparison) memberPlacement(name string, values map[*event]map[string]any) (_ config.Placement, found bool) {
	if !plainAlias.MatchString(name) {
		return config.Placement{}, false
	}
	text := func(e *event) string { return scalar(values[e][name]) }
	data := func(e *event) string { return encode(values[e][name]) }
	same := func(ours *sink.Message, e *event) bool { return sameMember(members(ours.Value), values[e], name) }
	for _, f := range c.origins(name, data, c.fieldsWhere(func(f field) bool { return !f.isMember() || c.fits(f, text) })) {
		entry := f.placedAs("envelope", name)
		alone := setting{"COLUMN_PLACEMENT", config.FormatPlacement([]config.Placement{entry})}
		if e, _ := c.firstDifference(same, setting{"PAYLOAD_FORMAT", "connect-json"}, alone); e == nil {
			return entry, true
		}
	}
	return config.Placement{}, false
}

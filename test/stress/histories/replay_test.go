package histories

import (
	"math/rand/v2"
	"slices"
)

// replayStep replays an aggregate or a period. Only delivered events may be sent, in their order, and a healthy
// connector must send all that are selected.
func (c *connector) replayStep(r *rand.Rand) {
	healthy := c.caughtUp() && !c.doubts() && !c.swapped && !c.idsReused
	c.audit()
	selected := filter(c.events, func(e *event) bool { return e.inTable })
	args := []string{"replay"}
	if s := c.randomScope(r); s != everything {
		args = append(args, s.flags()...)
		selected = s.of(selected)
	} else {
		key := c.label + "-" + randomKey(r)
		args = append(args, "--aggregate", key)
		selected = filter(selected, func(e *event) bool { return e.key == key })
	}
	if len(selected) == 0 {
		return
	}
	c.kafka.replayed = nil
	result := c.command(args...)
	c.kafka.sync()
	c.audit()
	replayed := c.kafka.replayed

	// A connector that has lost its checkpoint sends rows that it cannot judge, and says so.
	if undelivered := filter(replayed, func(e *event) bool { return !e.delivered() }); len(undelivered) > 0 && !c.tampered {
		c.violate(replaySendsUndelivered, "replay sent %s, which was never delivered", describe(undelivered))
	}
	eachPair(replayed, func(first, second *event) {
		if second.n < first.n && !c.orderWaived(second, first) {
			c.violate(replayReorders, "replay sent %s before %s", first, second)
		}
	})
	oversized := slices.ContainsFunc(selected, func(e *event) bool { return e.oversized })
	if !healthy || oversized || c.leftOutUnknown() || !c.orderKnown(selected) {
		return
	}
	omitted := filter(selected, func(e *event) bool { return e.delivered() && e.inTable && !slices.Contains(replayed, e) })
	switch {
	case len(omitted) == 0:
	case result.exit != 0:
		c.violate(replayRefuses, "%s", result.found)
	default:
		c.violate(replayOmits, "replay exits with 0, but did not send %s", describe(omitted))
	}
}

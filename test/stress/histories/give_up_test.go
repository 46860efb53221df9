package histories

import (
	"maps"
	"regexp"
	"slices"
	"strings"
)

var giveUpCommand = regexp.MustCompile(`outboxd purge [^\n]*?--give-up ((?:move|loss)-[0-9a-f]+)`)

// offer is a name that outboxd has printed for purge --give-up.
type offer struct {
	events   []*event // those that it may stand for: an accident that follows its first appearance needs another name
	accepted bool
}

// noteOffers records the names in an output.
func (c *connector) noteOffers(output string) {
	for _, match := range giveUpCommand.FindAllStringSubmatch(output, -1) {
		if name := match[1]; c.offers[name] == nil {
			c.offers[name] = &offer{events: filter(c.events, func(e *event) bool { return e.delivered() && !e.misdirected() })}
		}
	}
}

// acceptOffer gives up the events that are stranded now, and for a move declares that the consumer has read the others.
// Repeating a name, as a job does, gives up nothing more.
func (c *connector) acceptOffer(name string) {
	o := c.offers[name]
	if o == nil || o.accepted {
		return
	}
	o.accepted = true
	maps.DeleteFunc(c.openLosses, func(topic string, _ bool) bool { return slices.Contains(c.breakNames[topic], name) })
	c.audit()
	c.kafka.sync()
	for _, e := range o.events {
		switch {
		case e.stranded():
			e.writtenOff, e.anyOrder = givenUpInPurge, true
		case strings.HasPrefix(name, "move-") && e.wasElsewhere():
			e.writtenOff = declaredRead
		}
	}
}

// giveUpCommands returns the commands that a purge has printed for giving rows up, the oldest first.
func giveUpCommands(purge result) [][]string {
	return slices.DeleteFunc(suggestions(purge.stdout), func(args []string) bool { return flagValue(args, "--give-up") == "" })
}

// needsConsent reports whether purge may keep a delivered row until the operator gives it up.
func (e *event) needsConsent() bool {
	c := e.owner
	return !e.inKafka() && (e.wasElsewhere() || e.erased() || (c.returned && c.tooManyToList()))
}

// tooManyToList reports whether outboxd knows only the bounds of the rows that went to an earlier place.
func (c *connector) tooManyToList() bool { return len(c.events) > 1000 }

// giveUpKeptRows pastes the commands that a purge has printed, if a move or an accident explains them, and repeats the
// purge. It returns the result of the last one.
func (c *connector) giveUpKeptRows(args []string, last result) result {
	commands := giveUpCommands(last)
	if len(commands) == 0 || !slices.ContainsFunc(c.events, func(e *event) bool { return e.inTable && e.needsConsent() }) {
		return last
	}
	for _, command := range commands {
		c.command(command...)
	}
	last = c.command(args...)
	c.audit()
	return last
}

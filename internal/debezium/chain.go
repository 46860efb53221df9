package debezium

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

const eventRouter = "io.debezium.transforms.outbox.EventRouter"

// A step is one transformation of the chain. With transforms=outbox,rename there are two, whose options start with
// "transforms.outbox." and "transforms.rename.".
type step struct {
	prefix string // of its options
	class  string
}

func (s step) isRouter() bool {
	return s.class == eventRouter || s.class == simpleClassName(eventRouter)
}

// A route is what the chain does with the rows of one table.
type route struct {
	routerPrefix string // the prefix of the options of the router that handles them; "": none does
	filtered     bool   // the records are dropped
	topic        topicShape
	renamed      bool     // a later step changed the router's topic
	dropHeaders  []string // removed by a later step
	inserts      []step   // those that add a constant header, which no later one removes
}

// isRouted reports whether the records have passed a router.
func (r route) isRouted() bool { return r.routerPrefix != "" }

// readChain returns the connector's transformations in order.
func (tr *translator) readChain() (chain []step, err error) {
	for _, name := range tr.takeList("transforms") {
		prefix := "transforms." + name + "."
		chain = append(chain, step{prefix, tr.take(prefix+"type", "")})
	}
	if len(routerPrefixes(chain)) == 0 {
		return nil, tr.noRouterError()
	}
	return chain, nil
}

// noRouterError returns the error for a connector whose transforms do not include the Outbox Event Router. If a router
// is defined but not listed in the option transforms, the error says how to add it.
func (tr *translator) noRouterError() error {
	for _, option := range tr.withPrefix("transforms.") {
		name, isType := strings.CutSuffix(strings.TrimPrefix(option, "transforms."), ".type")
		if isType && (step{class: tr.peek(option)}).isRouter() {
			withRouter := strings.TrimPrefix(tr.peek("transforms")+","+name, ",")
			return fmt.Errorf("the connector is not an outbox relay: transforms does not list the router %q. If the running connector uses it, pass %s",
				name, setFlag("transforms", withRouter))
		}
	}
	return errors.New("the connector is not an outbox relay: it does not use " + eventRouter)
}

func routerPrefixes(chain []step) (prefixes []string) {
	for _, s := range chain {
		if s.isRouter() {
			prefixes = append(prefixes, s.prefix)
		}
	}
	return prefixes
}

// trace follows a table's inserts through the chain, and refuses the steps whose effect outboxd cannot reproduce.
func (tr *translator) trace(chain []step, table string) route {
	r := route{topic: topicShape{prefix: tr.result.TopicPrefix + "." + table, fixed: true}}
	for _, s := range chain {
		if r.filtered {
			break
		}
		if s.isRouter() && r.isRouted() {
			continue // a router ignores a record that is already routed
		}
		if tr.applies(s, r) {
			tr.applyStep(chain, s, &r)
		}
	}
	return r
}

func (tr *translator) applyStep(chain []step, s step, r *route) {
	class := strings.TrimPrefix(s.class, "org.apache.kafka.connect.transforms.")
	unwraps := simpleClassName(class) == "ExtractNewRecordState"

	switch {
	case s.isRouter():
		r.routerPrefix = s.prefix
		r.topic = tr.routedTopic(s.prefix)
	case class == "Filter" && !tr.has(s.prefix+"condition"): // Kafka's Filter; Debezium's has a condition
		r.filtered = true
	case class == "RegexRouter":
		tr.renameTopic(r, s)
	case class == "DropHeaders" && r.isRouted():
		dropped := tr.takeList(s.prefix + "headers")
		r.dropHeaders = append(r.dropHeaders, dropped...)
		r.inserts = slices.DeleteFunc(r.inserts, func(insert step) bool { return slices.Contains(dropped, tr.peek(insert.prefix+"header")) })
	case class == "InsertHeader":
		r.inserts = append(r.inserts, s)
	case unwraps && r.isRouted() && !tr.has(s.prefix+"add.headers"):
		tr.warn(s.prefix+"type", "ExtractNewRecordState has no effect after the router, except that it may drop tombstones")
	default:
		if !r.isRouted() && !tr.routesLater(chain, s, *r) {
			return // these rows never become events, so it does not matter what the step does to them
		}
		if unwraps && !r.isRouted() {
			tr.rejectf(s.prefix+"type", "unwraps the rows before the router, which then passes them on unrouted: to publish them as outbox events, pass %s",
				withoutStep(chain, s))
			return
		}
		tr.rejectf(s.prefix+"type", "%s is not supported: if consumers do not depend on it, pass %s", s.class, withoutStep(chain, s))
	}
}

// routesLater reports whether a router after s receives the records.
func (tr *translator) routesLater(chain []step, s step, r route) bool {
	return slices.ContainsFunc(chain[slices.Index(chain, s):], func(later step) bool { return later.isRouter() && tr.applies(later, r) })
}

// withoutStep returns the flag that removes a step from the chain.
func withoutStep(chain []step, omit step) string {
	var names []string
	for _, s := range chain {
		if s != omit {
			names = append(names, strings.TrimSuffix(strings.TrimPrefix(s.prefix, "transforms."), "."))
		}
	}
	return setFlag("transforms", strings.Join(names, ","))
}

// applies reports whether a step's predicate accepts the records of r.
func (tr *translator) applies(s step, r route) bool {
	name := tr.take(s.prefix+"predicate", "")
	negate := tr.takeBool(s.prefix+"negate", false)
	if name == "" {
		return true
	}

	tr.ignore(s.prefix+"predicate", "is evaluated for each table by the import")
	prefix := "predicates." + name + "."
	class := simpleClassName(tr.take(prefix+"type", ""))

	// If the predicate is refused, assuming that only routers apply lets the import produce the most settings.
	assumed := s.isRouter()
	switch class {
	case "TopicNameMatches":
		if !r.isRouted() && !tr.hasDefaultTopicNames() {
			tr.reject(prefix+"pattern", "cannot be evaluated, because topic.naming.strategy or topic.delimiter changes the tables' topics")
			return assumed
		}
		matches, known := tr.topicMatches(prefix+"pattern", r.topic)
		if !known { // topicMatches has refused the pattern
			return assumed
		}
		return matches != negate
	case "RecordIsTombstone":
		if !tr.mayBeTombstone(r) {
			return negate // the predicate is false for every insert
		}
	}
	tr.rejectf(prefix+"type", "%s filters records in a way that outboxd cannot evaluate", class)
	return assumed
}

// mayBeTombstone reports whether an insert can have become a tombstone at this point of the chain.
func (tr *translator) mayBeTombstone(r route) bool {
	return r.isRouted() && tr.takeBool(r.routerPrefix+"route.tombstone.on.empty.payload", false)
}

// topicMatches reports whether the pattern in option matches the topics of a shape. If that depends on the row, or the
// pattern is invalid, it refuses the option and known is false.
func (tr *translator) topicMatches(option string, topic topicShape) (matches, known bool) {
	pattern := tr.take(option, "")
	matches, known, err := topic.matches(pattern)
	namesOnlyHeartbeats := strings.Contains(pattern, "heartbeat") && !strings.Contains(pattern, "|")
	switch {
	case err != nil:
		tr.rejectf(option, "is not valid RE2 syntax: %v", err)
	case !known && namesOnlyHeartbeats:
		tr.warn(option, "is assumed to match only heartbeat topics, not the topic of any event")
		return false, true
	case !known:
		tr.reject(option, "matches some of the router's topics but not others, and outboxd treats all events of a table alike")
	}
	return matches, known
}

// renameTopic applies a RegexRouter.
func (tr *translator) renameTopic(r *route, s step) {
	replacement := tr.take(s.prefix+"replacement", "")
	if matches, _ := tr.topicMatches(s.prefix+"regex", r.topic); !matches {
		return
	}
	renamed, ok := r.topic.replace(tr.take(s.prefix+"regex", ""), replacement)
	if !ok {
		tr.reject(s.prefix+"replacement", "cannot be combined with the router's route.topic.regex and route.topic.replacement: express the final topic with those two")
		return
	}
	r.topic = renamed
	r.renamed = r.isRouted()
}

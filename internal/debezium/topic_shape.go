package debezium

import (
	"regexp"
	"strings"
)

// A topicShape describes the topics of a table's records at one point of the chain:
// the prefix, the value of the route column and the suffix. The zero value is a topic
// that consists of that value alone.
type topicShape struct {
	prefix, suffix string
	fixed          bool // the topic is just prefix
	opaque         bool // the router rewrites the value, so nothing is known
}

// routeValue stands for the route column's value while a regular expression is applied to a shape.
const routeValue = "\uE000"

var (
	// matchAll is a pattern that matches any value as a whole.
	matchAll = regexp.MustCompile(`^\^?(?:\.\*|\((?:\?<\w+>)?\.\*\))\$?$`)
	// headPattern is a pattern that looks only at a fixed number of leading characters, its first group.
	headPattern = regexp.MustCompile(`^\^?((?:[\w.-]|\\[.-])*)(?:\.[*+]|\((?:\?<\w+>)?\.[*+]\))\$?$`)
	// replacementPart is an escape or a group reference in a Java replacement.
	replacementPart = regexp.MustCompile(`\\.|\$\d|\$\{\w+\}`)
)

// routedTopic returns the shape of the topics that a router produces.
func (tr *translator) routedTopic(router string) topicShape {
	regex := tr.take(router+"route.topic.regex", "(?<routedByValue>.*)")
	if matchAll.MatchString(regex) {
		if shape, ok := (topicShape{}).replace(regex, tr.take(router+"route.topic.replacement", "outbox.event.${routedByValue}")); ok {
			return shape
		}
	}
	return topicShape{opaque: true}
}

// matches reports whether pattern matches the topics of this shape. known is false if that depends on the row.
func (t topicShape) matches(pattern string) (matches, known bool, err error) {
	whole, err := regexp.Compile(`^(?:` + pattern + `)$`)
	switch {
	case err != nil:
		return false, false, err
	case t.fixed && strings.Contains(t.prefix, "*"): // the topics of the tables that match a pattern
		matches = covers(pattern, t.prefix)
		return matches, matches || excludes(pattern, t.prefix), nil
	case t.fixed:
		return whole.MatchString(t.prefix), true, nil
	case matchAll.MatchString(pattern):
		return true, true, nil
	}
	if m := headPattern.FindStringSubmatch(pattern); m != nil && len(strings.ReplaceAll(m[1], `\`, "")) <= len(t.prefix) {
		return whole.MatchString(t.prefix + routeValue), true, nil
	}
	unanchored, err := regexp.Compile(strings.TrimPrefix(pattern, "^"))
	if err != nil {
		return false, false, err
	}
	literal, _ := unanchored.LiteralPrefix()
	return false, !strings.HasPrefix(literal, t.prefix) && !strings.HasPrefix(t.prefix, literal), nil
}

// replace applies a pattern that matches all topics of this shape, as Kafka's RegexRouter
// does. It returns false if the result is not a shape.
func (t topicShape) replace(pattern, replacement string) (topicShape, bool) {
	re, err := regexp.Compile(pattern)
	if err != nil {
		return t, false
	}
	topic := t.prefix
	if !t.fixed {
		topic += routeValue + t.suffix
	}
	at := re.FindStringSubmatchIndex(topic)
	if at == nil {
		return t, false
	}
	valid := true
	replaced := replacementPart.ReplaceAllStringFunc(replacement, func(part string) string {
		if part[0] == '\\' {
			return part[1:]
		}
		name := strings.Trim(part, "${}")
		valid = valid && (re.SubexpIndex(name) >= 0 || (len(part) == 2 && int(part[1]-'0') <= re.NumSubexp()))
		return string(re.ExpandString(nil, "${"+name+"}", topic, at))
	})
	parts := strings.Split(topic[:at[0]]+replaced+topic[at[1]:], routeValue)
	switch {
	case !valid || strings.Contains(replaced, "$"):
	case len(parts) == 1:
		return topicShape{prefix: parts[0], fixed: true}, true
	case len(parts) == 2 && !t.opaque:
		return topicShape{prefix: parts[0], suffix: parts[1]}, true
	}
	return t, false
}

// replacement returns the value of OUTBOXD_TOPIC_ROUTE_REPLACEMENT that produces this shape.
func (t topicShape) replacement() string {
	if t.fixed {
		return t.prefix
	}
	return t.prefix + "${routedByValue}" + t.suffix
}

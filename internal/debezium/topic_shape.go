package debezium

import (
	"regexp"
	"strings"
)

// A topicShape describes the topics of a table's records at one point of the chain. The import has no rows, and the
// topic usually depends on the row's value in the route column (route.by.field), so the connector's regular expressions
// are applied to a topic in which that value is unknown. A topic is the prefix, then that value, then the suffix:
//
//	before the router         shop.public.outbox      {prefix: "shop.public.outbox", fixed: true}
//	after a default router    outbox.event.VALUE      {prefix: "outbox.event."}
//	after a rename to $0.v1   outbox.event.VALUE.v1   {prefix: "outbox.event.", suffix: ".v1"}
//
// In the zero topicShape, the topic is the value alone.
type topicShape struct {
	prefix, suffix string
	fixed          bool // the topic is just prefix
	// opaque means that the router rewrites the value, so nothing is known. The prefix is then empty, which leaves
	// matches unable to decide, except for a pattern that matches everything.
	opaque bool
}

// routeValue stands for the route column's value while a regular expression is applied to a shape.
// It is a private-use character, which no topic contains.
const routeValue = "\uE000"

// The pieces of the regular expressions below, which themselves examine the text of a connector's regular expressions.
const (
	groupStart   = `\((?:\?<\w+>)?`     // ( or (?<name>
	anything     = `\.\*`               // .*
	anyRest      = `\.[*+]`             // .* or .+
	leadingChars = `(?:[\w.-]|\\[.-])*` // characters that each match one character, such as outbox\.event\.
)

var (
	// matchAll matches a pattern that accepts any value as a whole, such as `.*` or `(?<name>.*)`.
	matchAll = regexp.MustCompile(`^\^?(?:` + anything + `|` + groupStart + anything + `\))\$?$`)
	// headPattern matches a pattern that looks only at a fixed number of leading characters, such as
	// `outbox\.event\.(.*)`. It captures the part for those characters, here `outbox\.event\.`.
	headPattern = regexp.MustCompile(`^\^?(` + leadingChars + `)(?:` + anyRest + `|` + groupStart + anyRest + `\))\$?$`)
	// replacementPart is an escape or a group reference in a Java replacement.
	replacementPart = regexp.MustCompile(`\\.|\$\d|\$\{\w+\}`)
)

// routedTopic returns the shape of the topics that a router produces. router is the prefix of its options.
func (tr *translator) routedTopic(router string) topicShape {
	regex := tr.take(router+"route.topic.regex", "(?<routedByValue>.*)")
	if matchAll.MatchString(regex) {
		replacement := tr.take(router+"route.topic.replacement", "outbox.event.${routedByValue}")
		var valueAlone topicShape // the router applies its regex to the route column's value
		if shape, ok := valueAlone.replace(regex, replacement); ok {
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
	case t.fixed && strings.Contains(t.prefix, "*"):
		// A prefix such as shop.tenant_*.outbox stands for the topics of many tables. The result is known only if the
		// pattern matches all of those topics, or none.
		matches = covers(pattern, t.prefix)
		known = matches || excludes(pattern, t.prefix)
		return matches, known, nil
	case t.fixed:
		return whole.MatchString(t.prefix), true, nil
	case matchAll.MatchString(pattern):
		return true, true, nil
	}

	// If the pattern looks no further than the prefix, the row's value makes no difference.
	if m := headPattern.FindStringSubmatch(pattern); m != nil {
		if head := strings.ReplaceAll(m[1], `\`, ""); len(head) <= len(t.prefix) {
			return whole.MatchString(t.prefix + routeValue), true, nil
		}
	}

	// Otherwise only a mismatch can be known: `audit\..*x` matches no topic that starts with "outbox.".
	unanchored, err := regexp.Compile(strings.TrimPrefix(pattern, "^"))
	if err != nil {
		return false, false, err
	}
	literal, _ := unanchored.LiteralPrefix()
	mayMatch := strings.HasPrefix(literal, t.prefix) || strings.HasPrefix(t.prefix, literal)
	return false, !mayMatch, nil
}

// replace applies a pattern that matches all topics of this shape, as Kafka's RegexRouter does. It returns false if a
// topicShape cannot describe the result.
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

	replaced, ok := expandReplacement(re, replacement, topic, at)
	if !ok {
		return t, false
	}

	// The result is a shape if it has the route column's value at most once.
	parts := strings.Split(topic[:at[0]]+replaced+topic[at[1]:], routeValue)
	switch {
	case len(parts) == 1:
		return topicShape{prefix: parts[0], fixed: true}, true
	case len(parts) == 2 && !t.opaque:
		return topicShape{prefix: parts[0], suffix: parts[1]}, true
	}
	return t, false
}

// expandReplacement expands a Java replacement: \x gives x, and $1 or ${name} gives what that group of re has matched
// in topic. at has the indexes of the match. It returns false if a group does not exist, or if the result has a $,
// which OUTBOXD_TOPIC_ROUTE_REPLACEMENT would take for another reference.
func expandReplacement(re *regexp.Regexp, replacement, topic string, at []int) (string, bool) {
	groupsExist := true
	expanded := replacementPart.ReplaceAllStringFunc(replacement, func(part string) string {
		if part[0] == '\\' {
			return part[1:]
		}
		if !hasGroup(re, part) {
			groupsExist = false
		}
		return string(re.ExpandString(nil, "${"+strings.Trim(part, "${}")+"}", topic, at))
	})
	return expanded, groupsExist && !strings.Contains(expanded, "$")
}

// hasGroup reports whether re has the group that a reference such as $1 or ${name} refers to.
func hasGroup(re *regexp.Regexp, reference string) bool {
	if re.SubexpIndex(strings.Trim(reference, "${}")) >= 0 {
		return true
	}
	isNumber := reference[1] != '{' // replacementPart allows only one digit or a name in braces
	return isNumber && int(reference[1]-'0') <= re.NumSubexp()
}

// replacement returns the value of OUTBOXD_TOPIC_ROUTE_REPLACEMENT that produces this shape.
func (t topicShape) replacement() string {
	if t.fixed {
		return t.prefix
	}
	return t.prefix + "${routedByValue}" + t.suffix
}

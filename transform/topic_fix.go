package transform

import (
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
)

// hasClassName reports whether text has punctuation of a class name that Kafka forbids in a topic name.
func hasClassName(text string) bool {
	return strings.ContainsAny(text, `\$+,`) || strings.Contains(text, "::")
}

// classNameFix returns the sink.Message.TopicFix of a row whose topic has a class name. It changes only the columns that
// hold one, so that the other topics stay as they are. It returns nil if that would not make the name valid.
func (p *plan) classNameFix(row *source.Row) *fault.Advice {
	variable := "TOPIC"
	var setting, topic string
	if p.routeBy >= 0 {
		variable, setting = "TOPIC_ROUTE_BY", p.columnName(p.routeBy)+"|"+decodeClassName
		topic = p.rules.rewrite.topic(string(className(row.Values[p.routeBy].Data)))
	} else {
		parts := slices.Clone(p.topicParts)
		for i, bound := range p.boundParts {
			if bound.isText() {
				topic += bound.text
				continue
			}
			value := row.Values[bound.column].Data
			if hasClassName(string(value)) {
				value = className(value)
				parts[i].placeholder = "column:" + p.columnName(bound.column) + "|" + decodeClassName
			}
			topic += string(value)
		}
		setting = parts.String()
	}
	if topic == "" || strings.ContainsFunc(topic, notInTopic) {
		return nil
	}
	return new(fault.Do("To remove the namespace from the class name, set %s=%s. That also shortens any value of the column that has a dot, and so moves its topic.",
		p.variable(variable), cmdline.ShellQuote(setting)))
}

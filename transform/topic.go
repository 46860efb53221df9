package transform

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

const defaultTopic = "outbox.event.{aggregate_type}"

// A template is the parsed form of a name such as outbox.event.{aggregate_type}. It is bound to the columns of each
// table, and filled in for each row.
type template []part

// part is a literal, or a placeholder such as aggregate_type or column:tenant.
type part struct {
	literal     string
	placeholder string
}

func (t template) String() string {
	var b strings.Builder
	for _, p := range t {
		if p.placeholder != "" {
			b.WriteString("{" + p.placeholder + "}")
		} else {
			b.WriteString(p.literal)
		}
	}
	return b.String()
}

// parseTemplate parses a topic template. Literals may contain only characters that are valid in a Kafka topic name.
func parseTemplate(s string) (template, error) {
	return parseParts(s, "a topic name", notInTopic, validPlaceholder)
}

// parseParts splits a template into literals and placeholders. A literal must have no forbidden character, and a
// placeholder must be known. what is the kind of name that the template produces, for errors.
func parseParts(s, what string, forbidden func(rune) bool, known func(placeholder string) bool) (template, error) {
	if s == "" {
		return nil, errors.New("is empty")
	}
	var t template
	for s != "" {
		if s[0] != '{' {
			n := strings.IndexByte(s, '{')
			if n < 0 {
				n = len(s)
			}
			if i := strings.IndexFunc(s[:n], forbidden); i >= 0 {
				_, size := utf8.DecodeRuneInString(s[i:])
				return nil, fmt.Errorf("%q cannot be part of %s", s[i:i+size], what)
			}
			t = append(t, part{literal: s[:n]})
			s = s[n:]
			continue
		}
		name, rest, closed := strings.Cut(s[1:], "}")
		if !closed {
			return nil, errors.New("unmatched {")
		}
		if !known(name) {
			return nil, fmt.Errorf("unknown placeholder {%s}", name)
		}
		t = append(t, part{placeholder: name})
		s = rest
	}
	return t, nil
}

func validPlaceholder(placeholder string) bool {
	switch placeholder {
	case "aggregate_type", "event_type", "schema", "table":
		return true
	}
	name, ok := strings.CutPrefix(placeholder, "column:")
	return ok && name != ""
}

// notInTopic reports whether Kafka forbids r in a topic name.
func notInTopic(r rune) bool {
	if r >= utf8.RuneSelf {
		return true
	}
	switch r {
	case '.', '_', '-':
		return false
	}
	return !isLetter(byte(r)) && !isDigit(byte(r))
}

// A boundPart is a part bound to a table: constant text or a column index.
type boundPart struct {
	text   string
	column int // noColumn for text
}

func (b boundPart) isText() bool { return b.column < 0 }

// bindTopic binds the topic template or Route to the plan's table.
func (p *plan) bindTopic(errs *problems) {
	if p.rules.rewrite != nil {
		p.bindRoute(errs)
		return
	}

	parts := p.rules.topic
	if parts == nil { // use defaultTopic, or the table's name if it has no aggregate type column
		parts = template{{literal: "outbox.event."}, {placeholder: "aggregate_type"}}
		if p.aggregateType < 0 {
			parts[1].placeholder = "table"
		}
	}
	p.topicParts, p.template = parts, parts.String()

	// Adjacent text is merged, so that a template without columns, such as {schema}.{table}, becomes one constant.
	for _, part := range parts {
		bound := p.bindPart(part, "TOPIC", "topic "+p.template, errs)
		p.boundParts = append(p.boundParts, bound)
		last := len(p.topic) - 1
		if bound.isText() && last >= 0 && p.topic[last].isText() {
			p.topic[last].text += bound.text
		} else {
			p.topic = append(p.topic, bound)
		}
	}
	if len(p.topic) == 1 && p.topic[0].isText() {
		p.constantTopic = p.topic[0].text
	}
}

// bindRoute finds the column that Config.Route rewrites. If it rewrites the table's name, the topic is a constant.
func (p *plan) bindRoute(errs *problems) {
	// routeByTable stands for the table's name, unless the table has a column that is literally called {table}.
	if p.rules.rewrite.by == routeByTable && p.stored.Column(routeByTable) < 0 {
		p.constantTopic = p.rules.rewrite.topic(p.stored.Name)
		p.template = p.constantTopic
		if p.template == "" {
			errs.add(fmt.Sprintf("the topic of table %s would be empty", p.name), fault.Do("Correct %s.", p.variable("TOPIC_ROUTE_REPLACEMENT")))
		}
		return
	}

	// The column is the configured one, or else the aggregate type.
	p.template = p.rules.rewrite.text
	p.routeBy = p.aggregateType
	if p.rules.rewrite.by != "" {
		p.routeBy = p.find(p.rules.optionalRole("route", "TOPIC_ROUTE_BY", p.rules.rewrite.by), errs)
		return
	}
	if p.routeBy < 0 {
		found := fmt.Sprintf("table %s has no aggregate type column to derive the topic from", p.name)
		errs.add(found, p.columnsDetail(), fault.Do("Set %s to one of the table's columns.", p.variable("TOPIC_ROUTE_BY")))
	}
}

// bindPart binds one part of a topic or subject template. A placeholder that the table has no value for is a problem.
// The problem's message uses variable, the name of the template's setting, and what, a description of the template.
func (p *plan) bindPart(part part, variable, what string, errs *problems) boundPart {
	bound := boundPart{column: noColumn}
	roleVariable := "" // the setting that could supply the placeholder's column
	switch name := part.placeholder; name {
	case "":
		bound.text = part.literal
		return bound
	case "schema":
		bound.text = p.table.Schema
	case "table":
		bound.text = p.table.Name
	case "aggregate_type":
		bound.column = p.aggregateType
		roleVariable = "COLUMN_AGGREGATE_TYPE"
	case "event_type":
		bound.column = p.eventType
		roleVariable = "COLUMN_EVENT_TYPE"
	default: // column:NAME; p.find reports a missing column itself
		role := p.rules.optionalRole("placeholder {"+name+"} in "+what, variable, strings.TrimPrefix(name, "column:"))
		bound.column = p.find(role, errs)
		return bound
	}
	if bound.column >= 0 || bound.text != "" {
		return bound
	}

	found := fmt.Sprintf("table %s has no value for {%s} in %s", p.name, part.placeholder, what)
	fix := fault.Do("Use another placeholder in %s.", p.variable(variable))
	if roleVariable != "" {
		fix = fault.Do("Set %s to one of the table's columns, or use another placeholder in %s.", p.variable(roleVariable), p.variable(variable))
	}
	errs.add(found, p.columnsDetail(), fix)
	return bound
}

// topicOf returns the row's topic. If the topic requires a column that is NULL or empty, emptyColumn is that column's
// index. Otherwise it is -1. It also sets r.topicFix.
func (r *Router) topicOf(row *source.Row) (topic string, emptyColumn int) {
	p := r.plan
	r.topicFix = nil
	if p.constantTopic != "" {
		return p.constantTopic, -1
	}
	if p.routeBy >= 0 {
		return r.rewriteTopic(row)
	}

	name := r.nameBuf[:0]
	for i := range p.topic {
		part := &p.topic[i]
		if part.isText() {
			name = append(name, part.text...)
			continue
		}
		value := &row.Values[part.column]
		if value.State != source.Present || len(value.Data) == 0 {
			return "", part.column
		}
		name = append(name, value.Data...)
	}
	if len(name) > maxTopicBytes { // too long for Kafka, so neither the name nor its buffer is kept
		return string(name), -1
	}
	r.nameBuf = name

	// Rows with the same topic share one string.
	if cached, ok := r.topics[string(name)]; ok { // this conversion does not allocate
		return cached, -1
	}
	topic = string(name)
	if hasClassName(topic) { // not cached, so that valid names need no such test
		r.topicFix = p.classNameFix(row)
		return topic, -1
	}
	if len(r.topics) == maxTopics {
		clear(r.topics)
	}
	r.topics[topic] = topic
	return topic, -1
}

// rewriteTopic is topicOf for a Route. It caches the result for each value.
func (r *Router) rewriteTopic(row *source.Row) (topic string, emptyColumn int) {
	p := r.plan
	value := row.Values[p.routeBy].Data
	if row.Values[p.routeBy].State != source.Present || len(value) == 0 {
		return "", p.routeBy
	}
	if cached, ok := r.routes[routeKey{p.rules.rewrite, string(value)}]; ok { // this conversion does not allocate
		return cached, -1
	}

	topic = p.rules.rewrite.topic(string(value))
	if topic == "" {
		return "", p.routeBy
	}
	if hasClassName(topic) {
		r.topicFix = p.classNameFix(row)
		return topic, -1
	}
	if len(value) <= maxTopicBytes { // a longer value would take too much memory as a key of the cache
		if len(r.routes) == maxTopics {
			clear(r.routes)
		}
		r.routes[routeKey{p.rules.rewrite, string(value)}] = topic
	}
	return topic, -1
}

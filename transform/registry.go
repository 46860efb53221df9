package transform

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"unicode"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// SchemaEncoder encodes payloads in FormatAvro and FormatJSONSchema. A subject is the name under which the Schema
// Registry keeps a schema.
type SchemaEncoder interface {
	// AppendEncoded appends the record value for payload, using the schema registered for subject. A *sink.Refusal
	// rejects the row, and its TopicWide means that it applies to the whole subject. Router.Route returns any other
	// error as it is, and the row may then be routed again.
	AppendEncoded(dst []byte, subject string, payload []byte) ([]byte, error)
}

const defaultSubject = "{topic}-value"

// partTopic is a special value of boundPart.column: that part of a subject template is the placeholder {topic}.
const partTopic = -1

// parseSubject parses a subject template: a topic template that may also contain {topic} and any printable character.
func parseSubject(s string) (template, error) {
	known := func(placeholder string) bool { return placeholder == "topic" || validPlaceholder(placeholder) }
	return parseParts(cmp.Or(s, defaultSubject), "a subject", unicode.IsControl, known)
}

// bindSubject resolves each part of the subject template to constant text, a column or the topic.
func (p *plan) bindSubject(errs *problems) {
	for _, part := range p.rules.subject {
		b := boundPart{column: partTopic}
		if part.placeholder != "topic" {
			b = p.bindPart(part, "SCHEMA_SUBJECT", "subject "+p.rules.subject.String(), errs)
		}
		p.subject = append(p.subject, b)
	}
}

// encodeWithSchema replaces m's value with its encoding. It leaves a tombstone, whose value is nil, unchanged.
func (r *Router) encodeWithSchema(m *sink.Message, row *source.Row) error {
	p := r.plan
	if m.Value == nil || p.rules.cfg.Schemas == nil {
		return nil
	}
	subject, err := r.subjectOf(row, m.Topic)
	if err != nil {
		return err
	}
	from := len(r.arena.buf)
	b, err := p.rules.cfg.Schemas.AppendEncoded(r.arena.buf, subject, m.Value)
	if err != nil {
		if refusal, ok := errors.AsType[*sink.Refusal](err); ok {
			return p.rejectBySchema(row, refusal)
		}
		return err
	}
	r.arena.buf = b
	m.Value = r.arena.since(from)
	return nil
}

// rejectBySchema adds the row's identity to an encoder's refusal.
func (p *plan) rejectBySchema(row *source.Row, cause *sink.Refusal) error {
	err := p.reject(row, cause.Reason, cause.Detail, cause.FullAdvice())
	if refusal, ok := errors.AsType[*sink.Refusal](err); ok {
		// A subject that depends on a column may be one of several in its topic, and the others may be usable.
		dependsOnColumn := slices.ContainsFunc(p.subject, func(part boundPart) bool { return part.column >= 0 })
		refusal.TopicWide = cause.TopicWide && !dependsOnColumn
	}
	return err
}

// subjectOf fills in the subject template for row. It rejects the row if a column in the template is NULL or empty.
func (r *Router) subjectOf(row *source.Row, topic string) (string, error) {
	p := r.plan
	subject := r.nameBuf[:0]
	for _, part := range p.subject {
		switch column := part.column; {
		case column == partTopic:
			subject = append(subject, topic...)
		case column < 0: // constant text
			subject = append(subject, part.text...)
		case len(bytesOf(&row.Values[column])) == 0:
			detail := fmt.Sprintf("column %q is NULL or empty, but subject %s requires it", p.columnName(column), p.rules.subject)
			fix := fault.Do("Set %s to a template without that column.", p.variable("SCHEMA_SUBJECT"))
			return "", p.reject(row, ReasonUnroutable, detail, fix)
		default:
			subject = append(subject, row.Values[column].Data...)
		}
	}
	if len(subject) <= 2*maxTopicBytes { // keep the buffer for the next row, unless it has become huge
		r.nameBuf = subject
	}
	return r.intern(subject), nil
}

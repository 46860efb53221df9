// Package eventtime marks the messages whose timestamp outboxd chose, as opposed to one from a column. The Kafka sink
// replaces such a timestamp if it would make retention delete the record early.
//
// sink.Message is public API and the mark is not, so a message embeds an [Origin] instead of exporting a field.
package eventtime

// Origin holds the mark. It has no exported field or method, so embedding it adds none.
type Origin struct{ byDefault bool }

func (o *Origin) timestampOrigin() *Origin { return o }

// Message is a *sink.Message.
type Message interface{ timestampOrigin() *Origin }

// MarkDefault records that outboxd chose the timestamp of m.
func MarkDefault(m Message) { m.timestampOrigin().byDefault = true }

// IsDefault reports whether MarkDefault was called for m, or for the message that it is a copy of.
func IsDefault(m Message) bool { return m.timestampOrigin().byDefault }

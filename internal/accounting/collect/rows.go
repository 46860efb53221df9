package collect

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

// A ColumnsFunc names a table's id and creation time columns, for database.Listing.Columns.
type ColumnsFunc = func(*source.Table) (id, created string, err error)

// Columns returns a function for database.Listing.Columns that passes each table to visit. A table that lacks the
// required columns is an error, unless it is a tenant, whose columns matter only if it has a row.
func Columns(c *config.Config, visit func(*source.Table)) ColumnsFunc {
	columns := routing.IDColumns(c)
	return func(t *source.Table) (id, created string, err error) {
		id, created, err = columns(t)
		switch {
		case err == nil:
			visit(t)
		case c.IsTenant(t.String()):
			return "", "", nil
		}
		return id, created, err
	}
}

// Selects reports whether the connector would treat a row as an event, rather than ignore it.
func (c *Collector) Selects(row *source.Row) bool { return c.router.Selects(row) }

// HasEmptyPayload reports whether a row's payload is what applications leave when they erase one.
func (c *Collector) HasEmptyPayload(row *source.Row) bool {
	if row.Table != c.payloadOf {
		c.payloadOf, c.payload = row.Table, row.Table.Column(c.router.PayloadColumn(row.Table))
	}
	return c.payload >= 0 && database.IsEmptyPayload(row.Values[c.payload])
}

// TopicOf returns the topic in which a row belongs, or "". Unlike CollectRow, it works for a format without ids.
func (c *Collector) TopicOf(row *source.Row) (string, error) {
	message, _, err := c.route(*row)
	if err != nil {
		return "", err
	}
	return message.Topic, nil
}

// CollectRow returns the event that a row should have produced. If the router rejects the row, the event has only the
// parts that are known. The row counts toward the results of Topics and Oldest.
func (c *Collector) CollectRow(listed *database.Listed) (compare.Event, error) {
	message, rejection, err := c.route(listed.Row)
	if err != nil {
		return compare.Event{}, err
	}
	if listed.Table != c.table {
		c.table = listed.Table
		c.tableName = listed.Table.String()
		c.format = c.formatOf(listed.Table)
		if _, known := c.instants[c.tableName]; !known {
			c.instants[c.tableName] = c.holdsInstants(listed.Table)
		}
	}

	// These parts are known even for a rejected row.
	event := compare.Event{
		ID:            message.ID,
		Key:           message.Key,
		Value:         []byte{}, // nil would be a tombstone
		PartitionHash: anyPartition,
		At:            listed.Tx.CommitAt,
		HasCommitTime: listed.Exact,
		Tx:            listed.Tx.ID,
		Rejection:     rejection,
		Origin:        evidence.Row{Table: c.tableName, ID: message.ID, Created: listed.Made, Rank: listed.Rank},
	}
	if !kafka.ValidTopicName(message.Topic) || message.Topic == c.cfg.Checkpoint.Topic { // the sink rejects both
		event.Rejection = cmp.Or(rejection, fmt.Sprintf("%s: %.300q", kafka.ReasonBadTopic, message.Topic))
		return event, nil
	}

	format := c.format
	if format.idErr != nil {
		return compare.Event{}, format.idErr
	}
	event.Topic = message.Topic
	if !slices.Contains(c.byTopic[message.Topic], format) {
		c.byTopic[message.Topic] = append(c.byTopic[message.Topic], format)
	}
	if rejection != "" {
		return event, nil
	}

	// Some formats put the commit time in the value. A table cannot supply it, so it is left out of the comparison.
	event.Value = compare.ClearMember(message.Value, format.timeField)
	event.PartitionHash = c.partitionHash(message)
	event.NeedsSchema = format.needsSchema && message.Value != nil
	if event.NeedsSchema {
		event.Subject = c.subjectOf(listed.Row)
	}
	earliest := earliestTimestamp(message.Timestamp, listed.Made)
	if c.oldest.IsZero() || earliest.Before(c.oldest) {
		c.oldest = earliest
	}
	c.times.Add(message.Timestamp.Unix())
	if listed.Exact && !listed.Made.IsZero() { // the commit may be that of an update
		c.times.Add(listed.Made.Unix())
	}
	if !listed.Made.IsZero() { // without a creation time, earliest is no reliable bound
		event.Timestamp = earliest
	}
	event.ColumnTime, event.HasInstant = format.columnTime, c.instants[c.tableName]

	// Use the id in the form that a record has, in which a binary id may be base64. The message has no id there if
	// idLocation names a place that only another publisher, such as Debezium, fills.
	if id := format.id.Extract(headerOf(message), message.Value); id != nil {
		event.ID = id
	}
	return event, nil
}

// holdsInstants reports whether a table's creation time column has a time zone.
func (c *Collector) holdsInstants(t *source.Table) bool {
	name, _ := creation.Column(t, c.format.settings.Columns.Timestamp)
	i := t.Column(name)
	if i < 0 {
		return false
	}
	kind := t.Columns[i].Type
	return strings.HasSuffix(kind, "with time zone") || kind == "timestamptz" || (c.cfg.Source.MySQL() && strings.HasPrefix(kind, "timestamp"))
}

// route returns a row's message, which is valid until the next call. If the router rejects the row, it returns the
// reason, and as much of the message as is known.
func (c *Collector) route(row source.Row) (_ *sink.Message, rejection string, err error) {
	c.messages, err = c.router.Route([]source.Row{row}, c.messages[:0])
	if refused, ok := errors.AsType[*sink.Refusal](err); ok {
		return cmp.Or(refused.Message, &sink.Message{ID: refused.ID}), refused.Reason, nil
	}
	if err != nil {
		return nil, "", err
	}
	return &c.messages[0], "", nil
}

// earliestTimestamp returns the earliest timestamp that a row's record is expected to have. routed is the timestamp
// that the row would get now, usually its commit time. created is its creation time, or zero.
//
// Say that a row is created and published at 10:00, and updated at 11:00. Its commit time is now 11:00, so only its
// creation time still leads to its record.
func earliestTimestamp(routed, created time.Time) time.Time {
	if !created.IsZero() && created.Before(routed) {
		return created
	}
	return routed
}

// anyPartition is the partition hash of an event whose partition cannot be predicted.
const anyPartition = -1

// partitionHash returns the number that selects a message's partition, or anyPartition if it has no key.
func (c *Collector) partitionHash(m *sink.Message) int64 {
	switch {
	case m.Pinned:
		return int64(m.Partition)
	case m.Key == nil:
		return anyPartition
	}
	return int64(c.partitioner.Hash(m.Key))
}

// Oldest returns the earliest record timestamp that the rows so far can have, or zero.
func (c *Collector) Oldest() time.Time { return c.oldest }

// Topics returns the topics of the rows so far.
func (c *Collector) Topics() []string { return slices.Sorted(maps.Keys(c.byTopic)) }

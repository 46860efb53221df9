// Package collect prepares the two inputs of package compare, with which verify and recover find the outbox rows that
// Kafka lacks. A row cannot be compared with a record directly, because publishing transforms it.
//
// So CollectRow routes each row as the connector would. The result is an event: the topic, key and value that the row's
// record should have. The Collector remembers the topics and the oldest timestamp of those events, which tell the
// caller what to read from Kafka. AddRecords then reads those records.
package collect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/client/partitioner"
	"github.com/outboxd/outboxd/internal/client/schemaregistry"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

// Records is the name under which AddRecords reports its progress.
const Records = "records"

// UnknownTotal is the total of a progress report if the number of items is not known.
const UnknownTotal = 0

// A ProgressFunc receives what is being read and how much of it is done. total is 0 if unknown.
type ProgressFunc = func(what string, done, total int64)

// A ColumnsFunc names a table's id and creation time columns, for source.Listing.Columns.
type ColumnsFunc = func(*source.Table) (id, created string, err error)

// Collector converts rows and records for one comparison. It is not safe for concurrent use.
type Collector struct {
	cfg    *config.Config
	topics Topics

	progress ProgressFunc // may be nil
	reading  string       // what done counts
	done     int64

	partitioner partitioner.Partitioner
	router      *transform.Router
	subjectOf   func(source.Row) string // returns the Schema Registry subject
	messages    []sink.Message          // scratch space
	table       *source.Table           // of the previous row
	tableName   string                  // caches table.String()

	oldest time.Time // oldest record timestamp among the listed rows

	// A format says how to read a table's records, such as where they hold the event id.
	formats []*recordFormat            // the default format, then one for each of cfg.TableOverrides
	byTopic map[string][]*recordFormat // formats of the rows listed for each topic
}

// New returns a Collector. idLocation is header:NAME, json:$.path, or "" for where outboxd puts a record's id.
func New(cfg *config.Config, topics Topics, idLocation string, progress ProgressFunc) (*Collector, error) {
	c := &Collector{
		cfg:         cfg,
		topics:      topics,
		progress:    progress,
		partitioner: partitioner.Named(cfg.Kafka.Partitioner),
		formats:     []*recordFormat{newRecordFormat(cfg.Event, idLocation)},
		byTopic:     map[string][]*recordFormat{},
	}
	for _, override := range cfg.TableOverrides {
		c.formats = append(c.formats, newRecordFormat(override.Event, idLocation))
	}

	var err error
	c.subjectOf, err = components.SubjectFinder(cfg)
	if err != nil {
		return nil, err
	}
	c.router, err = components.NewRouter(cfg)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// CountProgress counts one item of what is being read, and reports the progress now and then.
func (c *Collector) CountProgress(what string, total int64) {
	if what != c.reading {
		c.reading = what
		c.done = 0
	}
	c.done++
	if c.progress != nil && (c.done%1000 == 0 || c.done == total) {
		c.progress(what, c.done, total)
	}
}

// Selects reports whether the connector would treat a row as an event, rather than ignore it.
func (c *Collector) Selects(row *source.Row) bool { return c.router.Selects(row) }

// Oldest returns the earliest record timestamp that the rows so far can have, or zero.
func (c *Collector) Oldest() time.Time { return c.oldest }

// Topics returns the topics of the rows so far.
func (c *Collector) Topics() []string { return slices.Sorted(maps.Keys(c.byTopic)) }

// CheckIDLocation fails if no table's records have an id that can be located.
func (c *Collector) CheckIDLocation() error {
	if slices.ContainsFunc(c.formats, func(f *recordFormat) bool { return f.idErr == nil }) {
		return nil
	}
	return c.formats[0].idErr
}

// CollectRow returns the event that a row should have produced. If the router rejects the row, the event has only the
// parts that are known. The row counts toward the results of Topics and Oldest.
func (c *Collector) CollectRow(listed *source.Listed) (compare.Event, error) {
	message, rejection, err := c.route(listed.Row)
	if err != nil {
		return compare.Event{}, err
	}
	if listed.Table != c.table {
		c.table = listed.Table
		c.tableName = listed.Table.String()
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
	if !kafka.ValidTopicName(message.Topic) {
		event.Rejection = cmp.Or(rejection, fmt.Sprintf("%s: %.300q", kafka.ReasonBadTopic, message.Topic))
		return event, nil
	}

	format := c.formatOf(listed.Table)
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
	event.Value = compare.RemoveMember(message.Value, format.timeField)
	event.PartitionHash = c.partitionHash(message)
	event.NeedsSchema = format.needsSchema && message.Value != nil
	if event.NeedsSchema {
		event.Subject = c.subjectOf(listed.Row)
	}
	earliest := earliestTimestamp(message.Timestamp, listed.Made)
	if c.oldest.IsZero() || earliest.Before(c.oldest) {
		c.oldest = earliest
	}
	if !listed.Made.IsZero() { // without a creation time, earliest is no reliable bound
		event.Timestamp = earliest
	}
	event.ColumnTime = format.columnTime

	// Use the id in the form that a record has, in which a binary id may be base64. The message has no id there if
	// idLocation names a place that only another publisher, such as Debezium, fills.
	if id := format.id.Extract(headerOf(message), message.Value); id != nil {
		event.ID = id
	}
	return event, nil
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

// formatOf returns the format of a table's records.
func (c *Collector) formatOf(t *source.Table) *recordFormat {
	for i, override := range c.cfg.TableOverrides {
		if (override.Table.Schema == "" || override.Table.Schema == t.Schema) && override.Table.Name == t.Name {
			return c.formats[1+i] // the overrides follow the default format
		}
	}
	return c.formats[0]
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

// AddRecords reads the records in the extents, and adds them to the comparison. missing lists the topics that do not
// exist.
func (c *Collector) AddRecords(ctx context.Context, extents []kafkaconn.Extent, missing []string, comparison *compare.Comparison) error {
	ranges := ExtentsOf(extents)
	cleanups := map[string]compare.Cleanup{}
	for i, e := range ranges {
		if _, known := cleanups[e.Topic]; !known {
			cleanups[e.Topic] = c.topics.Cleanup(ctx, e.Topic)
		}
		ranges[i].Cleanup = cleanups[e.Topic]
	}
	comparison.SetExtents(ranges, missing)

	var total int64
	for _, e := range extents {
		total += e.Records()
	}
	add := func(r *kafkaconn.Record) error {
		c.CountProgress(Records, total)
		return comparison.AddRecord(c.ParseRecord(r))
	}
	return c.topics.ReadRetained(ctx, extents, add, func(e kafkaconn.Extent) {
		comparison.ExpireRecords(e.Topic, e.Partition, e.Start)
	})
}

// ParseRecord converts a record for a comparison. Tables with different formats may share a topic, so it uses the first
// format that finds an id in r. If none does, the result has no ID.
func (c *Collector) ParseRecord(r *kafkaconn.Record) *compare.Record {
	formats := c.byTopic[r.Topic]
	if formats == nil { // no row was listed for the topic, as in `verify --against`, so any format may apply
		formats = c.formats
	}
	out := &compare.Record{
		Topic:     r.Topic,
		Partition: r.Partition,
		Offset:    r.Offset,
		At:        r.Timestamp,
		Key:       r.Key,
		Value:     r.Value,
	}
	_, out.Replay = r.Header(compare.ReplayHeader)
	schemaID, body := schemaregistry.SplitValue(r.Value)
	out.SchemaID = schemaID

	for _, format := range formats {
		if format.idErr != nil {
			continue
		}
		out.ID = format.id.Extract(r.Header, body)
		if out.ID != nil {
			out.Value = compare.RemoveMember(r.Value, format.timeField)
			out.Position = string(format.position.Extract(r.Header, nil)) // a header, so no value is needed
			break
		}
	}
	return out
}

// EncodeFunc returns the function that encodes a payload with the schema of its record.
func (c *Collector) EncodeFunc(ctx context.Context) compare.EncodeFunc {
	schemas := schemaregistry.NewByID(components.Registry(c.cfg))
	return func(subject string, id int, payload []byte) ([]byte, string, error) {
		return schemas.Encode(ctx, subject, id, payload)
	}
}

// Columns returns a function for source.Listing.Columns that passes each table to visit. A table that lacks the
// required columns is an error, unless it is a tenant, whose columns matter only if it has a row.
func Columns(c *config.Config, visit func(*source.Table)) ColumnsFunc {
	columns := components.IDColumns(c)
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

// ExtentsOf converts partition ranges for a comparison.
func ExtentsOf(extents []kafkaconn.Extent) []compare.Extent {
	out := make([]compare.Extent, len(extents))
	for i, e := range extents {
		out[i] = compare.Extent{
			Topic:     e.Topic,
			Partition: e.Partition,
			Start:     e.Start,
			End:       e.Stable,
			Partial:   e.SkipsOlder(),
			Open:      e.End > e.Stable,
		}
		if e.SkipsOlder() {
			out[i].Start = 0 // the older records exist; they were only not read
		}
	}
	return out
}

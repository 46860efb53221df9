package poller

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// An id of longID bytes, such as a UUID, identifies a record by itself. A shorter one may be any number.
	longID = 16
	// comparedPairs is the most pairs that are compared.
	comparedPairs = 200
)

// event is a recent row, and the record that the poller has made of it.
type event struct {
	row       *source.Row
	topic, id string
	payload   string // in canonical form
	shared    bool   // another recent row has the same payload

	Topic // zero if it does not exist or cannot be read

	record    *kafkaconn.Record // the first that was found, or nil
	ambiguous bool              // that may be the record of another row
}

func (e *event) isFound() bool { return e.record != nil }

// isRecognizable reports whether the event's record would have been found if it were there.
func (e *event) isRecognizable() bool { return !e.shared || e.isFound() }

// eventsOf returns the recent rows that have a topic and a payload, the newest first. The key and the format do not
// matter here, because they may be what has yet to be set.
func eventsOf(c *config.Config, s database.RowSample) (events []*event) {
	bare := []setting{{"PAYLOAD_FORMAT", "raw"}, {"ON_NULL_KEY", "id"}, {"COLUMN_PLACEMENT", config.None}}
	route := newRoute(c, s.Table(), bare)
	byPayload := map[string]*event{}
	for i := range s.Recent {
		m, ok := route(&s.Recent[i])
		if !ok {
			continue
		}
		e := &event{row: &s.Recent[i], topic: m.Topic, id: string(m.ID), payload: canonical(m.Value)}
		if same := byPayload[e.payload]; same != nil {
			same.shared, e.shared = true, true
		}
		byPayload[e.payload] = e
		events = append(events, e)
	}
	return events
}

// route returns the record that outboxd would make of a row. ok is false if the settings or the row are invalid.
type route func(*source.Row) (_ sink.Message, ok bool)

// newRoute returns the route for the rows of t, with some of its settings changed.
func newRoute(c *config.Config, t *source.Table, changes []setting) route {
	invalid := func(*source.Row) (sink.Message, bool) { return sink.Message{}, false }
	changed, err := configWith(c, t, changes)
	if err != nil {
		return invalid
	}
	router, err := routing.NewRouter(changed)
	if err != nil {
		return invalid
	}
	tx := &source.Tx{CommitAt: time.Now()}
	return func(row *source.Row) (sink.Message, bool) {
		committed := *row
		committed.Tx = tx
		messages, err := router.Route([]source.Row{committed}, nil)
		if err != nil {
			return sink.Message{}, false
		}
		return messages[0], true
	}
}

// configWith returns the configuration of t with some changes. Of two for one variable, the later applies.
func configWith(c *config.Config, t *source.Table, changes []setting) (*config.Config, error) {
	values := map[string]string{}
	for _, s := range changes {
		values[config.Prefix+s.name] = s.value
	}
	return c.WithEvent(t.Schema, t.Name, values)
}

// findRecords looks for the events' records at the end of their topics. A record is that of a row if its value is the
// payload or has it as a member, or if it has the row's long id.
func findRecords(ctx context.Context, events []*event, servers Servers) error {
	var topics []string
	byText := map[string][]*event{} // by payload and by long id
	for _, e := range events {
		if !slices.Contains(topics, e.topic) {
			topics = append(topics, e.topic)
		}
		byText[e.payload] = append(byText[e.payload], e)
		if len(e.id) >= longID {
			byText[e.id] = append(byText[e.id], e)
		}
	}
	read, err := servers.ReadTails(ctx, topics, func(r *kafkaconn.Record) error {
		texts := textsOf(r)
		for text := range texts {
			for _, e := range byText[text] {
				if e.topic == r.Topic && (!e.shared || texts[e.id]) {
					e.add(r)
				}
			}
		}
		return nil
	})
	for _, e := range events {
		e.Topic = read[e.topic]
		if err != nil { // beside the records that were found, those that were not read would look missing
			e.record = nil
		}
	}
	return err
}

// textsOf returns a record's key, headers and value, and the members of that value, in canonical form.
func textsOf(r *kafkaconn.Record) map[string]bool {
	texts := map[string]bool{string(r.Key): true}
	for _, h := range r.Headers {
		texts[string(h.Value)] = true
	}
	value, isJSON := parse(r.Value)
	if !isJSON {
		texts[string(r.Value)] = true
		return texts
	}
	var add func(v any, depth int)
	add = func(v any, depth int) {
		texts[encode(v)] = true
		if s, ok := v.(string); ok { // the payload as a string, or an id
			texts[canonical([]byte(s))] = true
		}
		if object, ok := v.(map[string]any); ok && depth > 0 {
			for _, member := range object {
				add(member, depth-1)
			}
		}
	}
	const envelopeDepth = 2
	add(value, envelopeDepth)
	return texts
}

// add notes a record that fits the event.
func (e *event) add(r *kafkaconn.Record) {
	if e.record != nil {
		e.ambiguous = e.ambiguous || !bytes.Equal(e.record.Key, r.Key) || !bytes.Equal(e.record.Value, r.Value)
		return
	}
	e.record = &kafkaconn.Record{Topic: r.Topic, Partition: r.Partition, Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value)}
	for _, h := range r.Headers {
		e.record.Headers = append(e.record.Headers, kafkaconn.Header{Name: h.Name, Value: bytes.Clone(h.Value)})
	}
	e.ambiguous = e.shared && len(e.id) < longID
}

// distinctPairs returns the newest events that have a record, and only the unambiguous ones if there are any.
func distinctPairs(events []*event) []*event {
	found := slices.DeleteFunc(slices.Clone(events), func(e *event) bool { return !e.isFound() })
	if distinct := slices.DeleteFunc(slices.Clone(found), func(e *event) bool { return e.ambiguous }); len(distinct) > 0 {
		found = distinct
	}
	return found[:min(len(found), comparedPairs)]
}

package collect

import (
	"context"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/client/schemaregistry"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// recordFormat describes a table's records well enough to compare them with its rows.
type recordFormat struct {
	id          compare.ID // location of the event id
	position    compare.ID // location of the log position
	timeField   string     // field of the value that holds the commit time, which a table cannot supply
	needsSchema bool       // the value is in the Schema Registry's wire format
	columnTime  bool       // the record timestamp comes from a column
	err         error      // set if the id cannot be located
}

func newRecordFormat(e config.Event, where string) *recordFormat {
	f := &recordFormat{
		timeField:   map[string]string{"envelope": "occurredAt", "cloudevents-json": "time"}[e.PayloadFormat],
		position:    compare.Header("position"),
		needsSchema: e.UsesRegistry(),
	}
	f.columnTime = e.Columns.Timestamp != ""
	for _, h := range e.Headers {
		if h.Name == "position" {
			f.position = compare.Header(h.Alias)
		}
	}
	if where == "" {
		where, f.err = idLocation(e)
		if f.err != nil {
			return f
		}
	}
	f.id, f.err = compare.ParseID(where)
	if f.err != nil {
		f.err = fault.Config(fault.CodeConfig, "Use header:NAME or json:$.path.", nil, "--id %s %v", where, f.err)
	} else if e.PayloadFormat == "avro" && strings.HasPrefix(where, "json:") {
		f.err = fault.Config(fault.CodeConfig, "Use --id header:NAME.", nil, "--id %s cannot be read from an Avro value", where)
	}
	return f
}

// idLocation returns where outboxd puts an event's id.
func idLocation(e config.Event) (string, error) {
	for _, h := range e.Headers {
		if h.Name == "id" {
			return "header:" + h.Alias, nil
		}
	}
	switch {
	case len(e.Headers) == 0:
		return "header:id", nil
	case e.PayloadFormat == "cloudevents":
		return "header:ce_id", nil
	case e.PayloadFormat == "envelope" || e.PayloadFormat == "cloudevents-json":
		return "json:$.id", nil
	}
	return "", fault.Config(fault.CodeConfig, "Specify where records carry the id: --id header:NAME or --id json:$.path.", nil, "OUTBOXD_HEADERS has no id header, so rows cannot be matched to records")
}

// formatOf returns the format of a table's records.
func (v *Collector) formatOf(t *source.Table) *recordFormat {
	for i, a := range v.cfg.TableOverrides {
		if a.Table.Name == t.Name && (a.Table.Schema == "" || a.Table.Schema == t.Schema) {
			return v.formats[1+i]
		}
	}
	return v.formats[0]
}

// ParseRecord uses the first format that finds an id in r, because tables with different formats may share a topic.
func (v *Collector) ParseRecord(r *kafkaconn.Record) *compare.Record {
	formats := v.byTopic[r.Topic]
	if formats == nil { // with Against no rows were listed
		formats = v.formats
	}
	out := &compare.Record{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, At: r.Timestamp, Key: r.Key, Value: r.Value}
	_, out.Replay = r.Header(compare.ReplayHeader)
	var body []byte
	out.SchemaID, body = schemaregistry.SplitValue(r.Value)
	for _, f := range formats {
		if f.err != nil {
			continue
		}
		out.ID = f.id.Extract(r.Header, body)
		if out.ID != nil {
			out.Value, out.Position = compare.RemoveMember(r.Value, f.timeField), string(f.position.Extract(r.Header, nil))
			break
		}
	}
	return out
}

// EncodeFunc returns the function that encodes a payload with the schema of its record.
func (v *Collector) EncodeFunc(ctx context.Context) compare.EncodeFunc {
	schemas := schemaregistry.NewByID(components.Registry(v.cfg))
	return func(subject string, id int, payload []byte) ([]byte, string, error) {
		return schemas.Encode(ctx, subject, id, payload)
	}
}

func headerOf(m *sink.Message) func(string) ([]byte, bool) {
	return func(name string) ([]byte, bool) {
		for _, h := range m.Headers {
			if h.Name == name {
				return h.Value, true
			}
		}
		return nil, false
	}
}

package ops

import (
	"encoding/base64"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/kafkaconn"
	"github.com/outboxd/outboxd/internal/verify"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// recordFormat describes a table's records well enough to compare them with its rows.
type recordFormat struct {
	id        verify.ID // location of the event id
	position  verify.ID // location of the log position
	timeField string    // field of the value that holds the commit time, which a table cannot supply
	err       error     // set if the id cannot be located
}

func newRecordFormat(e config.Event, where string) *recordFormat {
	f := &recordFormat{timeField: map[string]string{"envelope": "occurredAt", "cloudevents-json": "time"}[e.PayloadFormat], position: verify.Header("position")}
	for _, h := range e.Headers {
		if h.Name == "position" {
			f.position = verify.Header(h.Alias)
		}
	}
	if where == "" {
		if where, f.err = idLocation(e); f.err != nil {
			return f
		}
	}
	if f.id, f.err = verify.ParseID(where); f.err != nil {
		f.err = fault.Config(fault.CodeConfig, "Use header:NAME or json:$.path.", nil, "--id %s %v", where, f.err)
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
func (v *verifier) formatOf(t *source.Table) *recordFormat {
	for i, a := range v.cfg.TableOverrides {
		if a.Table.Name == t.Name && (a.Table.Schema == "" || a.Table.Schema == t.Schema) {
			return v.formats[1+i]
		}
	}
	return v.formats[0]
}

// parseRecord uses the first format that finds an id in r, because tables with different formats may share a topic.
func (v *verifier) parseRecord(r *kafkaconn.Record) *verify.Record {
	formats := v.byTopic[r.Topic]
	if formats == nil { // with Against no rows were listed
		formats = v.formats
	}
	out := &verify.Record{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, At: r.Timestamp, Key: r.Key, Value: r.Value}
	_, out.Replay = r.Header(verify.ReplayHeader)
	for _, f := range formats {
		if f.err != nil {
			continue
		}
		if out.ID = f.id.Extract(r.Header, r.Value); out.ID != nil {
			out.Value, out.Position = verify.RemoveMember(r.Value, f.timeField), string(f.position.Extract(r.Header, nil))
			break
		}
	}
	return out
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

// idEncodings returns the forms that an event id can have in a record: raw, or base64 in some formats.
func idEncodings(id []byte) [][]byte {
	return [][]byte{id, base64.StdEncoding.AppendEncode(nil, id)}
}

package main

import (
	"encoding/binary"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/twmb/avro"
)

const (
	backlogSchemaID = 1
	// The defaults are for the marker events.
	backlogSchema = `{"type":"record","name":"Order","fields":[
		{"name":"seq","type":"long"},{"name":"amount","type":"double","default":0},{"name":"fill","type":"string","default":""}]}`
)

// BenchmarkAvroBacklog publishes the Postgres backlog as it is and as Avro.
func BenchmarkAvroBacklog(b *testing.B) {
	// Every subject has the same schema.
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]any{"id": backlogSchemaID, "version": 1, "schema": backlogSchema})
	}))
	defer registry.Close()

	db := newPostgres(b)
	raw := []*contender{newContender(b, db, byOutboxd, outboxd{})}
	if *baselinePath != "" {
		raw = append(raw, newContender(b, db, byBaseline, baseline{outboxd{"OUTBOXD_START": "now"}}))
	}
	encoding := raw[0].with(byAvro, outboxd{"OUTBOXD_PAYLOAD_FORMAT": "avro", "OUTBOXD_SCHEMA_REGISTRY_URL": registry.URL})

	fill(b, db, backlogShape{n: *events, perTx: 10})
	plain := newBacklog(b, "avro-backlog", db)
	encoded := asAvro(b, *plain)
	for round := range *rounds {
		for _, c := range raw {
			record(b, round, plain.drain(b, c))
		}
		record(b, round, encoded.drain(b, encoding))
	}
}

// asAvro returns a backlog that expects the payloads of l in Confluent's wire format.
func asAvro(b *testing.B, l backlog) *backlog {
	b.Helper()
	schema := avro.MustParse(backlogSchema)
	l.events = slices.Clone(l.events)
	for i, e := range l.events {
		var value any
		err := schema.DecodeJSON(e.Value, &value)
		if err == nil {
			l.events[i].Value, err = schema.AppendEncode(binary.BigEndian.AppendUint32([]byte{0}, backlogSchemaID), value)
		}
		if err != nil {
			b.Fatal(err)
		}
	}
	return &l
}

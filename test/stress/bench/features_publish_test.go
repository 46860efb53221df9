package main

import (
	"testing"

	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// plainStream fills the shared outbox, and publishes it with the default settings. The instance keeps running.
func (r *featureRun) plainStream(b *testing.B) {
	b.Helper()
	o := r.newUsualOrders(b)
	r.shared = o
	o.enter(b)
	readLog := newRawReader(b, o.contender, r.n)
	o.commit(b, r.n)
	committed := o.db.CommittedEvents(b, checker.Outbox)
	newServerMeter(b, o.db).awaitQuiet()
	floor := readLog()

	r.first = o.rewind(b, nil)
	s := r.first.publish(b)
	s.Floor = floor.Seconds()
	for i := range committed {
		committed[i].Topic = r.first.topic()
	}
	checker.Require(b, checker.Check(committed, harness.Records(b, r.first.topic())), 0)
	r.record(b, plainStream, s)
}

// rewind ends the plain stream's instance, and returns the shared outbox's connector before its first event.
func (r *featureRun) rewind(b *testing.B, settings outboxd) *delivery {
	b.Helper()
	r.first.stop(b)
	return r.shared.rewind(b, settings)
}

// publishAll times a connector until it has published every row, with want in its value.
func (d *delivery) publishAll(b *testing.B, want string) Sample {
	b.Helper()
	s := d.publish(b)
	d.stop(b)
	if !s.Over {
		d.requireRecords(b, d.topic(), allRows, want)
	}
	return s
}

func formatFeatures() (all []feature) {
	const (
		payload    = "OUTBOXD_PAYLOAD_FORMAT"
		expand     = "OUTBOXD_EXPAND_JSON"
		wireFormat = "\x00\x00\x00\x00\x01" // the magic byte and the schema's id
	)
	for _, f := range []struct {
		name, title string
		settings    outboxd
		want        string // in each value
		schema      sr.Schema
	}{
		{name: "envelope", title: asEnvelope, settings: outboxd{payload: "envelope"}, want: `"payload":{`},
		{name: "cloudevents", title: asCloudEvents, settings: outboxd{payload: "cloudevents"}, want: inOrder},
		{name: "cloudevents-json", title: asCloudEventsJSON, settings: outboxd{payload: "cloudevents-json"}, want: `"specversion"`},
		{name: "connect-json", title: asConnect, settings: outboxd{payload: "connect-json"}, want: `\"orderId\"`},
		{name: "connect-json-expand", title: asConnect + expanded, settings: outboxd{payload: "connect-json", expand: "true"}, want: inOrder},
		{name: "connect-json-schema", title: asConnectSchema, settings: outboxd{payload: "connect-json-schema"}, want: `"schema":`},
		{name: "connect-json-schema-expand", title: asConnectSchema + expanded, settings: outboxd{payload: "connect-json-schema", expand: "true"}, want: `"field":"orderId"`},
		{name: "connect-keys", title: asConnectKeys, settings: outboxd{"OUTBOXD_KEY_FORMAT": "connect-json-schema", "OUTBOXD_HEADER_FORMAT": "connect-json-schema"}, want: inOrder},
		{name: "avro", title: asAvro, settings: outboxd{payload: "avro"}, want: wireFormat, schema: sr.Schema{Schema: orderAvroSchema}},
		{name: "json-schema", title: asJSONSchema, settings: outboxd{payload: "json-schema"}, want: wireFormat + "{", schema: sr.Schema{Schema: orderJSONSchema, Type: sr.TypeJSON}},
	} {
		all = append(all, feature{"format-" + f.name, func(r *featureRun, b *testing.B) {
			settings := f.settings
			if f.schema.Schema != "" {
				registry := srfake.New()
				defer registry.Close()
				if _, _, err := registry.RegisterSchema("orders", f.schema); err != nil {
					b.Fatal(err)
				}
				settings = merged(settings, outboxd{"OUTBOXD_SCHEMA_REGISTRY_URL": registry.URL(), "OUTBOXD_SCHEMA_SUBJECT": "orders"})
			}
			r.record(b, f.title, r.rewind(b, settings).publishAll(b, f.want))
		}})
	}
	return all
}

// The schemas of randomOrder.
const (
	orderAvroSchema = `{"type": "record", "name": "Order", "fields": [
		{"name": "seq", "type": "long"}, {"name": "orderId", "type": "string"}, {"name": "customerId", "type": "string"},
		{"name": "currency", "type": {"type": "enum", "name": "Currency", "symbols": ["EUR", "USD"]}},
		{"name": "coupon", "type": ["null", "string"], "default": null},
		{"name": "items", "type": {"type": "array", "items": {"type": "record", "name": "Item", "fields": [
			{"name": "id", "type": "string"}, {"name": "sku", "type": "string"}, {"name": "name", "type": "string"},
			{"name": "description", "type": "string"}, {"name": "quantity", "type": "int"}, {"name": "unitPrice", "type": "double"},
			{"name": "giftWrap", "type": "boolean"}, {"name": "warehouse", "type": "string"}, {"name": "reservedAt", "type": "string"}]}}}]}`
	orderJSONSchema = `{"type": "object", "required": ["seq", "orderId", "customerId", "currency", "items"], "properties": {
		"seq": {"type": "integer"}, "orderId": {"type": "string"}, "customerId": {"type": "string"},
		"currency": {"enum": ["EUR", "USD"]}, "coupon": {"type": ["null", "string"]},
		"items": {"type": "array", "items": {"type": "object", "required": ["id", "sku", "quantity", "unitPrice"], "properties": {
			"id": {"type": "string"}, "sku": {"type": "string"}, "name": {"type": "string"},
			"description": {"type": "string"}, "quantity": {"type": "integer", "minimum": 1}, "unitPrice": {"type": "number"},
			"giftWrap": {"type": "boolean"}, "warehouse": {"type": "string"}, "reservedAt": {"type": "string"}}}}}}`
)

func (r *featureRun) exactlyOnce(b *testing.B) {
	b.Helper()
	r.record(b, exactlyOnceStream, r.rewind(b, outboxd{"OUTBOXD_DELIVERY": "exactly-once"}).publishAll(b, inOrder))
}

func (r *featureRun) snapshot(b *testing.B) {
	b.Helper()
	s := r.shared.another(b, outboxd{"OUTBOXD_START": "snapshot"}).publishAll(b, inOrder)
	s.Floor = r.shared.timeLoop(b, selectPage, "")
	r.record(b, snapshot, s)
}

// dev needs a table that no connector publishes.
func (r *featureRun) dev(b *testing.B) {
	b.Helper()
	d := r.spare().another(b, nil)
	d.run.Args = []string{"dev"}
	r.record(b, devCommand, d.publishAll(b, inOrder))
}

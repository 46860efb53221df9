package routing

import (
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

var usualTable = &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{
	{Name: "id", Type: "int8", Kind: source.Number},
	{Name: "aggregate_type", Type: "text"},
	{Name: "aggregate_id", Type: "text"},
	{Name: "event_type", Type: "text"},
	{Name: "tenant", Type: "text"},
	{Name: "payload", Type: "jsonb", Kind: source.JSON},
}}

// If these hashes change, an upgrade counts as a change of the settings, and excuses every earlier row.
func TestStoredSettingsStayTheSame(t *testing.T) {
	t.Parallel()
	expect.Equal(t, "defaults", settingsOf(configtest.Load(t), usualTable), evidence.Settings{Place: "A5AM8MAL", IDAt: "header:id", Format: "sqSkGw5D", Payload: "jsonb", TopicBy: "column", KeyBy: "column"})
	envelope := configtest.Load(t, "OUTBOXD_PAYLOAD_FORMAT=envelope", "OUTBOXD_COLUMN_PLACEMENT=tenant:envelope", "OUTBOXD_TOPIC=shop.{event_type}")
	expect.Equal(t, "an envelope", settingsOf(envelope, usualTable), evidence.Settings{Place: "ctxXd_ch", IDAt: "header:id", Format: "FCVnnWFA", Payload: "jsonb", KeyBy: "column"})
}

func TestWhichSettingsCountAsAChange(t *testing.T) {
	t.Parallel()
	usual := settingsOf(configtest.Load(t), usualTable)
	for setting, want := range map[string]struct{ place, value bool }{
		"OUTBOXD_TOPIC=outbox.event.{aggregate_type}": {},
		"OUTBOXD_COLUMN_PAYLOAD=payload":              {},
		"OUTBOXD_HEADERS=id,position":                 {},
		"OUTBOXD_COLUMN_PLACEMENT=tenant:header":      {},
		"OUTBOXD_KAFKA_PARTITIONER=crc32":             {},
		"OUTBOXD_TOPIC=shop":                          {place: true},
		"OUTBOXD_COLUMN_AGGREGATE_TYPE=tenant":        {place: true},
		"OUTBOXD_COLUMN_AGGREGATE_ID=tenant":          {place: true},
		"OUTBOXD_KEY_FORMAT=connect-json":             {place: true},
		"OUTBOXD_HEADERS=id:eventId":                  {place: true},
		"OUTBOXD_PAYLOAD_FORMAT=envelope":             {value: true},
		"OUTBOXD_COLUMN_PAYLOAD=tenant":               {value: true},
	} {
		changed := settingsOf(configtest.Load(t, setting), usualTable)
		expect.Equal(t, setting+" changes the place", usual.OtherPlace(changed), want.place)
		expect.Equal(t, setting+" changes the value", usual.OtherValue(changed), want.value)
	}
}

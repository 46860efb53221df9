package histories

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/harness"
)

// takeOver starts the connector behind a model of Debezium, as docs/migrate/debezium.md says. The relay has published the
// table's rows, and one more event after the position that it saved.
func (c *connector) takeOver(r *rand.Rand) {
	for _, e := range c.events {
		e.earlier = true
	}
	c.relay(c.events)
	for _, e := range c.events {
		e.beforeImport, e.settled = true, true
	}
	offset := c.relayOffset()
	c.transact(r, false, randomKey(r))
	unsaved := filter(c.events, func(e *event) bool { return !e.delivered() })
	c.relay(unsaved)
	for _, e := range unsaved {
		e.relayedTwice = c.world.wrongFirstTopic
	}
	c.write(r)
	for _, e := range c.events {
		e.unverified = true
	}

	file := c.writeRelayConfig()
	converted := c.command("import-debezium", file)
	for line := range strings.Lines(converted.stdout) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		if strings.HasPrefix(name, "OUTBOXD_") && !strings.HasPrefix(name, "OUTBOXD_SOURCE_") && c.env[name] == "" {
			c.env[name] = value
		}
	}
	c.env["OUTBOXD_PAYLOAD_FORMAT"] = "connect-json"
	if c.world.wrongFirstTopic {
		c.suspendPurging()
		c.misdirect()
	}
	if applied := c.command("import-debezium", file, "--apply", "--yes", "--offset", offset); converted.exit != 0 || applied.exit != 0 {
		c.giveUp(adviceFails, "the import fails: %s%s", converted.found, applied.found)
	}
	c.repair(r)

	// An event that commits after the import shows that the connector has left the imported rows behind. MariaDB's
	// commit times are whole seconds.
	time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
	for imported := len(c.events); len(c.events) == imported; {
		c.transact(r, false, randomKey(r))
	}
}

// relayRecordLooksAltered reports whether a row's only record here is the other relay's, although outboxd has read the row.
func (c *connector) relayRecordLooksAltered() bool {
	rows := filter(c.events, func(e *event) bool { return e.relayedTwice && e.inTable && e.inKafka() })
	for _, e := range rows {
		c.excuse(takenForAltered, e)
	}
	return len(rows) > 0
}

// relay publishes events with outboxd's ids and keys. Like Debezium when it expands JSON, it drops spaces and nulls.
func (c *connector) relay(events []*event) {
	c.relaying = true
	defer func() { c.relaying = false }()
	for _, e := range events {
		var members map[string]any
		c.must(json.Unmarshal([]byte(e.payload()), &members))
		maps.DeleteFunc(members, func(_ string, value any) bool { return value == nil })
		value, err := json.Marshal(members)
		c.must(err)
		record := &kgo.Record{
			Topic: topicPrefix + e.aggregateType, Key: []byte(e.key), Value: value, Headers: []kgo.RecordHeader{{Key: "id", Value: []byte(e.id)}},
		}
		if c.world.timestamps {
			record.Timestamp = time.Now().Add(-e.age)
		}
		e.otherForm, e.mayRepeat = true, true
		c.must(c.destination.cluster.client.ProduceSync(c.t.Context(), record).FirstErr())
	}
	c.kafka.sync()
	c.note("another relay publishes %s", summarize(events))
}

// relayOffset returns the end of the log as Debezium stores it. On Postgres it creates the relay's slot there.
func (c *connector) relayOffset() string {
	if c.world.database != postgres {
		file, position, _ := strings.Cut(c.server.endOfLog(c.history), ":")
		return fmt.Sprintf(`{"file": %q, "pos": %s, "ts_sec": %d}`, file, position, time.Now().Unix())
	}
	c.ddl(fmt.Sprintf("CREATE PUBLICATION %s FOR TABLE %s WITH (publish_via_partition_root = true)", c.slot(), c.table))
	lsn := c.app.writers[0].column("SELECT (lsn - '0/0')::text FROM pg_create_logical_replication_slot('" + c.slot() + "', 'pgoutput')")[0]
	return fmt.Sprintf(`{"lsn": %s, "lsn_commit": %[1]s, "ts_usec": %d}`, lsn, time.Now().UnixMicro())
}

func (c *connector) writeRelayConfig() (file string) {
	config := map[string]string{
		"name":                           c.env["OUTBOXD_NAME"],
		"topic.prefix":                   "shop",
		"database.hostname":              "127.0.0.1",
		"database.user":                  "cdc",
		"key.converter":                  "org.apache.kafka.connect.storage.StringConverter",
		"value.converter":                "org.apache.kafka.connect.json.JsonConverter",
		"value.converter.schemas.enable": "false",

		"transforms":                                  "outbox",
		"transforms.outbox.type":                      "io.debezium.transforms.outbox.EventRouter",
		"transforms.outbox.route.by.field":            "aggregate_type",
		"transforms.outbox.table.field.event.key":     "aggregate_id",
		"transforms.outbox.table.expand.json.payload": "true",
	}
	switch db := c.server.db.(type) {
	case *harness.Postgres:
		config["connector.class"] = "io.debezium.connector.postgresql.PostgresConnector"
		config["database.dbname"], config["table.include.list"] = db.Name, "public."+c.table
		config["plugin.name"], config["slot.name"], config["publication.name"] = "pgoutput", c.slot(), c.slot()
	case *harness.MySQL:
		config["connector.class"] = "io.debezium.connector.mysql.MySqlConnector"
		config["table.include.list"] = db.Name + "." + c.table
	}
	text, err := json.Marshal(config)
	c.must(err)
	file = c.label + ".json"
	c.must(os.WriteFile(filepath.Join(c.dir, file), text, 0o600))
	return file
}

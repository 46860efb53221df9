package main

import (
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// debezium runs Debezium's connector and Outbox Event Router in a standalone Kafka Connect
// worker, which starts a second or two faster than a distributed one and is otherwise equivalent.
type debezium struct {
	heap string // maximum JVM heap, such as 512m; Connect's default is 2g
	// lowLatency tunes for latency instead of throughput.
	lowLatency bool
	// worker and connector override the settings below.
	worker, connector map[string]string
}

// pipelinedProducer allows five requests in flight, where Kafka Connect defaults to one, and lets the kernel size the
// socket's buffer. Idempotence keeps the order.
var pipelinedProducer = map[string]string{
	"producer.override.enable.idempotence": "true", "producer.override.max.in.flight.requests.per.connection": "5",
	"producer.override.send.buffer.bytes": "-1",
}

func (d debezium) start(b *testing.B, db harness.Database, name, dir, prefix string) *harness.Process {
	b.Helper()
	poll, linger, producer := "50", "5", pipelinedProducer
	if d.lowLatency {
		poll, linger, producer = "5", "0", nil
	}
	brokers := strings.Join(harness.Brokers(b), ",")
	writeProperties(b, dir, "worker.properties", merged(map[string]string{
		"bootstrap.servers": brokers, "listeners": "http://" + harness.FreeAddr(b), "plugin.discovery": "service_load",
		"key.converter": converter, "value.converter": converter, "offset.storage.file.filename": "offsets",
		"connector.client.config.override.policy": "All",
	}, d.worker))
	writeProperties(b, dir, "connector.properties", merged(routerProperties(prefix), map[string]string{
		"max.batch.size": "8192", "max.queue.size": "32768", "poll.interval.ms": poll,
		"producer.override.acks": "all", "producer.override.linger.ms": linger, "producer.override.batch.size": "262144",
		"producer.override.buffer.memory": "67108864", "producer.override.compression.type": "lz4",
	}, producer, connectorProperties(b, db, name), d.connector))
	return startJava(b, harness.Command{Dir: dir, Args: []string{
		"-Xmx" + d.heap, "org.apache.kafka.connect.cli.ConnectStandalone", "worker.properties", "connector.properties",
	}})
}

// routerProperties returns the settings of a connector that routes an outbox to topics that begin with prefix.
func routerProperties(prefix string) map[string]string {
	return map[string]string{
		"name": "outbox", "tasks.max": "1", "topic.prefix": "bench", "snapshot.mode": "no_data", "tombstones.on.delete": "false",
		"transforms": "outbox", "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
		"transforms.outbox.table.fields.additional.placement": "type:header:eventType",
		"transforms.outbox.route.topic.replacement":           prefix + "${routedByValue}",
	}
}

// startJava starts a JVM with the class path and the options of Kafka Connect.
func startJava(b *testing.B, c harness.Command) *harness.Process {
	b.Helper()
	writeProperties(b, c.Dir, "log4j2.properties", map[string]string{
		"rootLogger.level": "WARN", "rootLogger.appenderRef.o.ref": "o",
		"logger.c.name": "io.debezium", "logger.c.level": "INFO",
		"appender.o.type": "Console", "appender.o.name": "o", "appender.o.target": "SYSTEM_ERR",
		"appender.o.layout.type": "PatternLayout", "appender.o.layout.pattern": "%d %p %m%n",
	})
	libs := harness.RequireEnv(b, "OUTBOXD_TEST_CONNECT_LIBS")
	c.Binary = "java"
	c.Args = append([]string{
		"-Xms256m", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
		"-XX:+ExplicitGCInvokesConcurrent", "-Djava.awt.headless=true", "-Dlog4j2.configurationFile=log4j2.properties",
		"-cp", libs + "/*",
	}, c.Args...)
	return harness.Start(b, c)
}

const converter = "org.apache.kafka.connect.storage.StringConverter"

// connectorProperties returns the database-specific connector settings.
func connectorProperties(b *testing.B, db harness.Database, slot string) map[string]string {
	b.Helper()
	sourceURL, err := url.Parse(db.URL("cdc"))
	if err != nil {
		b.Fatal(err)
	}
	password, _ := sourceURL.User.Password()
	name := strings.TrimPrefix(sourceURL.Path, "/")
	s := map[string]string{
		"database.hostname": sourceURL.Hostname(), "database.port": sourceURL.Port(), "database.user": sourceURL.User.Username(), "database.password": password,
	}
	if db.Service() != "mysql" {
		return merged(s, map[string]string{
			"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "database.dbname": name, "plugin.name": "pgoutput",
			"slot.name": slot, "publication.name": slot, "publication.autocreate.mode": "filtered", "table.include.list": "public.outbox",
		})
	}
	return merged(s, map[string]string{
		"connector.class": "io.debezium.connector.mysql.MySqlConnector", "database.server.id": "5501", "database.ssl.mode": "disabled",
		"driver.allowPublicKeyRetrieval": "true", "database.include.list": name, "table.include.list": name + ".outbox",
		"include.schema.changes": "false", "snapshot.locking.mode": "none", "schema.history.internal": "io.debezium.storage.file.history.FileSchemaHistory",
		"schema.history.internal.file.filename": "history", "schema.history.internal.store.only.captured.tables.ddl": "true",
	})
}

func (debezium) ready(b *testing.B, p *harness.Process) {
	b.Helper()
	p.WaitLog(b, "Starting streaming", 0)
}

func merged(all ...map[string]string) map[string]string {
	m := make(map[string]string)
	for _, one := range all {
		maps.Copy(m, one)
	}
	return m
}

// writeProperties writes a Java properties file.
func writeProperties(b *testing.B, dir, name string, settings map[string]string) {
	b.Helper()
	var text strings.Builder
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		fmt.Fprintf(&text, "%s=%s\n", key, settings[key])
	}
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text.String()), 0o644); err != nil {
		b.Fatal(err)
	}
}

package main

import (
	"bytes"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

const workerHeap = "512m"

// The settings that shorten Debezium's pauses. docs/development/benchmarks.md lists them with their defaults.
var (
	quickWorker = map[string]string{
		"scheduled.rebalance.max.delay.ms": "0", "session.timeout.ms": "6000", "heartbeat.interval.ms": "1000",
		"offset.flush.interval.ms": "1000", "producer.request.timeout.ms": "5000",
	}
	quickConnector = map[string]string{
		"retriable.restart.connector.wait.ms": "1000", "slot.retry.delay.ms": "500", "slot.max.retries": "120",
		"poll.interval.ms": "50", "status.update.interval.ms": "1000",
	}
)

// serialOutboxColumns maps the router to the table harness.Plain.
var serialOutboxColumns = map[string]string{
	"transforms.outbox.route.by.field": "aggregate_type", "transforms.outbox.table.field.event.key": "aggregate_id",
	"transforms.outbox.table.fields.additional.placement": "event_type:header:eventType",
}

// connectCluster is Debezium on two distributed Kafka Connect workers.
type connectCluster struct {
	*lane
	workers [2]*worker
}

type worker struct {
	addr    string
	command harness.Command
	process *harness.Process
}

// startDebezium starts the workers and a connector, and waits until it delivers the stream.
func (s *stream) startDebezium() *connectCluster {
	b := s.owner
	b.Helper()
	c := &connectCluster{lane: s.newLane(b, byDebezium)}
	c.watch(b, backlogType)
	settings := merged(quickWorker, map[string]string{
		"bootstrap.servers": strings.Join(harness.Brokers(b), ","), "group.id": c.prefix + "workers",
		"key.converter": converter, "value.converter": converter, "plugin.discovery": "service_load",
		"offset.storage.partitions": "1", "status.storage.partitions": "1",
	})
	for _, store := range []string{"config", "offset", "status"} {
		settings[store+".storage.topic"] = c.prefix + store
		settings[store+".storage.replication.factor"] = "-1"
		harness.DeleteTopicsLater(b, c.prefix+store)
	}
	for i := range c.workers {
		w := &worker{addr: harness.FreeAddr(b), command: harness.Command{
			Dir: b.TempDir(), OnLine: logTo(b, "Debezium "+c.prefix+strconv.Itoa(i)),
			// The optimizing compiler would slow a worker's start, and take the processors from the other programs.
			Args: []string{"-Xmx" + workerHeap, "-XX:TieredStopAtLevel=1", "org.apache.kafka.connect.cli.ConnectDistributed", "worker.properties"},
		}}
		writeProperties(b, w.command.Dir, "worker.properties", merged(settings, map[string]string{"listeners": "http://" + w.addr}))
		w.process = startJava(b, w.command)
		c.workers[i] = w
	}
	for _, w := range c.workers {
		w.waitReady(b)
	}
	config := merged(routerProperties(c.prefix), serialOutboxColumns, quickConnector, connectorProperties(b, s.db, harness.Unique("debezium_")))
	harness.Eventually(b, "the connector is created", func() bool {
		return c.workers[0].call(b, http.MethodPut, "/connectors/outbox/config", config, new(any))
	})
	c.join(b)
	return c
}

// active returns the worker that runs the task.
func (c *connectCluster) active(b *testing.B) (active *worker) {
	b.Helper()
	harness.Eventually(b, "a worker runs the task", func() bool {
		var status struct {
			State  string `json:"state"`
			Worker string `json:"worker_id"`
		}
		c.workers[0].call(b, http.MethodGet, "/connectors/outbox/tasks/0/status", nil, &status)
		for _, w := range c.workers {
			if status.State == "RUNNING" && status.Worker == w.addr {
				active = w
			}
		}
		return active != nil
	})
	return active
}

// waitReady waits until the worker has joined its group.
func (w *worker) waitReady(b *testing.B) {
	b.Helper()
	harness.Eventually(b, "the worker is ready", func() bool { return w.call(b, http.MethodGet, "/health", nil, new(any)) })
}

// call reports whether a request to the worker's REST API succeeded.
func (w *worker) call(b *testing.B, method, path string, body, result any) bool {
	b.Helper()
	text, err := json.Marshal(body)
	if err != nil {
		b.Fatal(err)
	}
	request, err := http.NewRequestWithContext(b.Context(), method, "http://"+w.addr+path, bytes.NewReader(text))
	if err != nil {
		b.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := (&http.Client{Timeout: time.Minute}).Do(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode < http.StatusMultipleChoices && json.NewDecoder(response.Body).Decode(result) == nil
}

// Package debezium compares outboxd with Debezium. It passes the same rows through
// Debezium's Outbox Event Router (in Java, with Kafka Connect's converters) and through
// package transform. It also runs real connectors alongside outboxd and migrates between them.
package debezium

import (
	"bufio"
	"bytes"
	"encoding/json"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// routerInput is one row and its configuration, as Router.java reads it.
type routerInput struct {
	Options    map[string]string `json:"options"`
	Key        string            `json:"key"`    // string, json, json-schema, bytes
	Value      string            `json:"value"`  // as Key, or binary
	Header     string            `json:"header"` // simple, string, json, json-schema
	Schema     string            `json:"schema"`
	Table      string            `json:"table"`
	CommitTime int64             `json:"at"`    // commit time in Unix milliseconds
	Again      bool              `json:"again"` // reuse the router of the previous input
	Context    [][2]string       `json:"context"`
	Columns    []column          `json:"columns"`
}

// column is a column and its value, for both Debezium and outboxd.
type column struct {
	Name    string `json:"name"`
	Type    string `json:"type"` // Router.java's name for the Debezium type
	NotNull bool   `json:"notNull"`
	Value   []byte `json:"value"` // the server's text format; nil for NULL
	sqlType string // the SQL type name
}

// routerOutput is the record or error that Debezium produces for a routerInput.
type routerOutput struct {
	Error     string   `json:"error"`
	Topic     string   `json:"topic"`
	Partition *int32   `json:"partition"`
	Timestamp int64    `json:"timestamp"`
	Key       []byte   `json:"key"`
	Value     []byte   `json:"value"`
	Headers   []header `json:"headers"`
}

type header struct {
	Name  string `json:"name"`
	Value []byte `json:"value"`
}

// runRouter passes all inputs through Debezium in one JVM. It requires a JDK to run the Java source file.
func runRouter(t *testing.T, inputs []routerInput) []routerOutput {
	t.Helper()
	var in, out, log bytes.Buffer
	enc := json.NewEncoder(&in)
	for i := range inputs {
		if err := enc.Encode(&inputs[i]); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), "java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx256m",
		"-cp", filepath.Join(harness.RequireEnv(t, "OUTBOXD_TEST_CONNECT_LIBS"), "*"), "testdata/Router.java")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = &in, &out, &log
	if err := cmd.Run(); err != nil {
		t.Fatalf("%v\n%.4000s", err, log.String())
	}
	var outputs []routerOutput
	lines := bufio.NewScanner(&out)
	lines.Buffer(nil, 1<<22)
	for lines.Scan() {
		var a routerOutput
		if err := json.Unmarshal(lines.Bytes(), &a); err != nil {
			t.Fatalf("%v: %s", err, lines.Text())
		}
		outputs = append(outputs, a)
	}
	if len(outputs) != len(inputs) {
		t.Fatalf("got %d outputs for %d inputs\n%.4000s", len(outputs), len(inputs), log.String())
	}
	return outputs
}

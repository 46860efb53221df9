// Package debezium compares outboxd with Debezium: the same rows through the
// real Outbox Event Router with Kafka Connect's converters, in Java, and through outboxd's transform; and the
// real connectors on Kafka Connect beside outboxd, and in its place.
package debezium

import (
	"bufio"
	"bytes"
	"encoding/json"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// question is one row for Router.java.
type question struct {
	Options map[string]string `json:"options"`
	Key     string            `json:"key"`    // string, json, json-schema, bytes
	Value   string            `json:"value"`  // the same, and binary
	Header  string            `json:"header"` // simple, string, json, json-schema
	Schema  string            `json:"schema"`
	Table   string            `json:"table"`
	At      int64             `json:"at"`    // ms
	Again   bool              `json:"again"` // by the same router as the one before
	Context [][2]string       `json:"context"`
	Columns []column          `json:"columns"`
}

// column is one column and its value, for both sides.
type column struct {
	Name    string `json:"name"`
	Type    string `json:"type"` // what Debezium makes of it, in Router.java's words
	NotNull bool   `json:"notNull"`
	Value   []byte `json:"value"` // as the server prints it; nil: NULL
	server  string // the server's name of the type
}

// answer is what Debezium makes of a question.
type answer struct {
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

// ask runs Debezium on all questions, in one process. It takes a JDK: java runs the program from its source.
func ask(t *testing.T, questions []question) []answer {
	t.Helper()
	var in, out, log bytes.Buffer
	enc := json.NewEncoder(&in)
	for i := range questions {
		if err := enc.Encode(&questions[i]); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), "java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx256m",
		"-cp", filepath.Join(harness.RequireEnv(t, "OUTBOXD_TEST_CONNECT_LIBS"), "*"), "testdata/Router.java")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = &in, &out, &log
	if err := cmd.Run(); err != nil {
		t.Fatalf("%v\n%.4000s", err, log.String())
	}
	var answers []answer
	lines := bufio.NewScanner(&out)
	lines.Buffer(nil, 1<<22)
	for lines.Scan() {
		var a answer
		if err := json.Unmarshal(lines.Bytes(), &a); err != nil {
			t.Fatalf("%v: %s", err, lines.Text())
		}
		answers = append(answers, a)
	}
	if len(answers) != len(questions) {
		t.Fatalf("%d answers to %d questions\n%.4000s", len(answers), len(questions), log.String())
	}
	return answers
}

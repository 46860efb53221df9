package consumers

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// A client is a Kafka library and the command lines of a program that consumes with it. Each program takes the arguments
// CLIENT BROKER TOPIC GROUP COUNT, and prints the key, id header and value of COUNT records, separated by tabs.
type client struct {
	name       string
	stock      []string
	withCodecs []string // with the extra packages that the manual names; nil if it needs none

	returnsMarkers bool // it returns transaction markers as messages, which its program skips as the manual advises
}

// installClients builds the programs outside the checkout. It downloads the runtimes and libraries if necessary.
func installClients(t *testing.T) []client {
	t.Helper()
	goProgram := []string{filepath.Join(t.TempDir(), "consume")}
	harness.Output(t, "go", "-C", "go", "build", "-o", goProgram[0])
	node, nodeWithCodecs := nodePrograms(t)
	python := []string{tool(t, "consumers-python") + "/bin/python", "python/consume.py"}
	pythonWithCodecs := []string{tool(t, "consumers-python-codecs") + "/bin/python", "python/consume.py"}
	return []client{
		{name: "kafka-clients", stock: javaProgram(t)},
		{name: "franz-go", stock: goProgram},
		{name: "sarama", stock: goProgram},
		{name: "kafka-go", stock: goProgram, returnsMarkers: true},
		{name: "KafkaJS", stock: node, withCodecs: nodeWithCodecs},
		{name: "@platformatic/kafka", stock: node},
		{name: "confluent-kafka", stock: python},
		{name: "kafka-python", stock: python, withCodecs: pythonWithCodecs},
		{name: "aiokafka", stock: python, withCodecs: pythonWithCodecs},
	}
}

func tool(t *testing.T, name string) string {
	t.Helper()
	return harness.Output(t, "../../support/services/ctl", "tool", name)
}

// javaProgram uses the libraries of the Java example, whose only codecs are those that kafka-clients depends on.
func javaProgram(t *testing.T) []string {
	t.Helper()
	java := tool(t, "java")
	classes := t.TempDir()
	harness.Output(t, java+"/bin/javac", "-cp", java+"/libs/*", "-d", classes, "java/Consume.java")
	return []string{java + "/bin/java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", classes + ":" + java + "/libs/*", "Consume"}
}

// nodePrograms returns the program as it is, and preceded by the manual's code that registers codecs with KafkaJS.
func nodePrograms(t *testing.T) (stock, withCodecs []string) {
	t.Helper()
	node := tool(t, "consumers-node")
	dir := t.TempDir() // Node finds node_modules only beside the source
	harness.Output(t, "cp", "node/consume.ts", "node/package.json", dir)
	harness.Output(t, "ln", "-s", node+"/node_modules", dir)
	_, code, _ := strings.Cut(manualSection(t, "reference/consumers.md", "Compression"), "```js\n")
	code, _, _ = strings.Cut(code, "```")
	if err := os.WriteFile(dir+"/codecs.cjs", []byte(code), 0o600); err != nil {
		t.Fatal(err)
	}
	stock = []string{node + "/bin/node", dir + "/consume.ts"}
	withCodecs = []string{node + "/bin/node", "--require", dir + "/codecs.cjs", dir + "/consume.ts"}
	return stock, withCodecs
}

func (c client) start(t *testing.T, command []string, topic topic) *harness.Process {
	t.Helper()
	args := []string{c.name, harness.Brokers(t)[0], topic.name, harness.Unique("group-"), strconv.Itoa(len(topic.lines))}
	return harness.Start(t, harness.Command{Binary: command[0], Args: slices.Concat(command[1:], args), Dir: "."})
}

// requireReads requires one of the client's commands to print all events of the topic, in order.
func (c client) requireReads(t *testing.T, command []string, topic topic) {
	t.Helper()
	p := c.start(t, command, topic)
	if code := p.Wait(t); code != 0 {
		t.Fatalf("exit code %d, want 0", code)
	}
	skipped := strings.Contains(p.Log(), "skipped a message without headers")
	if want := c.returnsMarkers && topic.transactional; skipped != want {
		t.Errorf("transaction markers were returned: %t, want %t", skipped, want)
	}
	got := slices.Collect(strings.Lines(p.Stdout()))
	if len(got) != len(topic.lines) {
		t.Fatalf("read %d records, want %d", len(got), len(topic.lines))
	}
	for i, want := range topic.lines {
		if got[i] != want {
			t.Fatalf("record %d is %.100q, want %.100q", i, got[i], want)
		}
	}
}

var missingCodec = regexp.MustCompile(`compression not implemented|UnsupportedCodecError`)

// requireLacksCodec requires the client, as installed, to fail because it cannot decompress the topic.
func (c client) requireLacksCodec(t *testing.T, topic topic) {
	t.Helper()
	p := c.start(t, c.stock, topic)
	if code := p.Wait(t); code == 0 || !missingCodec.MatchString(p.Log()) {
		t.Errorf("exit code %d, want an error about a missing codec", code)
	}
}

// Package consumers reads outboxd's records with the common Kafka clients, as their package managers install them.
package consumers

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

func TestStockConsumersReadEveryEvent(t *testing.T) {
	clients := installClients(t)
	for name, configure := range map[string]func(*connector, *testing.T){
		"quickstart":            (*connector).followQuickstart,
		"imported":              func(c *connector, t *testing.T) { c.importDebezium(t, "requested") },
		"imported exactly-once": func(c *connector, t *testing.T) { c.importDebezium(t, "required") },
	} {
		t.Run(name, func(t *testing.T) {
			connector := newConnector(t)
			configure(connector, t)
			topic := connector.publish(t)
			eachClient(t, clients, func(t *testing.T, c client) { c.requireReads(t, c.stock, topic) })
		})
	}
}

func TestManualNamesTheCodecsThatNeedAPackage(t *testing.T) {
	clients := installClients(t)
	for _, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		t.Run(codec, func(t *testing.T) {
			documented := codecColumn(t, codec)
			if len(documented) != len(clients) {
				t.Fatalf("the manual lists %d clients, but %d are tested", len(documented), len(clients))
			}
			connector := newConnector(t)
			connector.env["OUTBOXD_KAFKA_COMPRESSION"] = codec
			topic := connector.publish(t)
			eachClient(t, clients, func(t *testing.T, c client) {
				switch cell := documented[c.name]; {
				case cell == "Yes":
					c.requireReads(t, c.stock, topic)
				case cell == "" || c.withCodecs == nil:
					t.Errorf("the manual says %q, which is not tested", cell)
				default:
					c.requireLacksCodec(t, topic)
					c.requireReads(t, c.withCodecs, topic)
				}
			})
		})
	}
}

func eachClient(t *testing.T, clients []client, test func(*testing.T, client)) {
	t.Helper()
	for _, c := range clients {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			test(t, c)
		})
	}
}

func manualSection(t *testing.T, page, heading string) string {
	t.Helper()
	text, err := os.ReadFile("../../../docs/" + page)
	if err != nil {
		t.Fatal(err)
	}
	_, section, found := strings.Cut(string(text), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("%s has no section %q", page, heading)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	return section
}

// codecColumn returns what the manual's table says about a codec, by client.
func codecColumn(t *testing.T, codec string) map[string]string {
	t.Helper()
	var rows [][]string
	for line := range strings.Lines(manualSection(t, "reference/consumers.md", "Compression")) {
		if strings.HasPrefix(line, "| ") {
			rows = append(rows, strings.Split(strings.Trim(line, "| \n"), " | "))
		}
	}
	column := slices.Index(rows[0], "`"+codec+"`")
	if column < 0 {
		t.Fatalf("the manual has no column for %s", codec)
	}
	cells := map[string]string{}
	for _, row := range rows[1:] {
		name, _, _ := strings.Cut(row[0], " ")
		cells[name] = row[column]
	}
	return cells
}

package consumers

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A connector is a database and the settings with which outboxd publishes its outbox.
type connector struct {
	db          *harness.Postgres
	env         map[string]string // the addresses and names of this test, which override envFile
	envFile     string
	exactlyOnce bool
}

// A topic has one partition of published events.
type topic struct {
	name          string
	lines         []string // what a consumer must print
	transactional bool
}

func newConnector(t *testing.T) *connector {
	t.Helper()
	db := harness.NewPostgres(t, "postgres")
	db.CreateOutbox(t, harness.Plain)
	return &connector{db: db, envFile: os.DevNull, env: map[string]string{
		"OUTBOXD_NAME":          harness.Unique("consumers-"),
		"OUTBOXD_SOURCE_URL":    db.URL("cdc"),
		"OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(t), ","),
		"OUTBOXD_CHECKPOINT":    "kafka:" + harness.NewCheckpointTopic(t),
	}}
}

// followQuickstart uses the variables that the quickstart and the trial of run export.
func (c *connector) followQuickstart(t *testing.T) {
	t.Helper()
	text := manualSection(t, "start/quickstart.md", "Add Kafka") + manualSection(t, "operate/deployment.md", "Trying it")
	exports := regexp.MustCompile(`(?m)^export .*\n`).FindAllString(text, -1)
	if len(exports) == 0 {
		t.Fatal("those sections export nothing")
	}
	c.envFile = tempFile(t, strings.Join(exports, ""))
}

// importDebezium uses the import of a connector that has no producer options.
func (c *connector) importDebezium(t *testing.T, exactlyOnceSupport string) {
	t.Helper()
	host, port, err := net.SplitHostPort(c.db.Addr())
	if err != nil {
		t.Fatal(err)
	}
	properties := tempFile(t, strings.Join([]string{
		"name=shop",
		"connector.class=io.debezium.connector.postgresql.PostgresConnector",
		"plugin.name=pgoutput",
		"slot.name=" + c.db.Name,
		"database.hostname=" + host,
		"database.port=" + port,
		"database.user=cdc",
		"database.dbname=" + c.db.Name,
		"topic.prefix=shop",
		"table.include.list=public.outbox",
		"exactly.once.support=" + exactlyOnceSupport,
		"key.converter=org.apache.kafka.connect.storage.StringConverter",
		"value.converter=org.apache.kafka.connect.storage.StringConverter",
		"transforms=outbox",
		"transforms.outbox.type=io.debezium.transforms.outbox.EventRouter",
		"transforms.outbox.route.by.field=aggregate_type",
		"transforms.outbox.table.field.event.key=aggregate_id",
	}, "\n"))
	c.envFile = filepath.Join(t.TempDir(), "outboxd.env")
	p := harness.Start(t, harness.Command{Args: []string{"import-debezium", properties, "--out", c.envFile}})
	if code := p.Wait(t); code != 0 {
		t.Fatalf("import-debezium: exit code %d", code)
	}
	c.exactlyOnce = exactlyOnceSupport == "required"
	c.env["OUTBOXD_START"] = harness.DatedNow // there is no position to take over
}

// publish delivers a single event, a transaction that fills the largest batches, and another single event.
func (c *connector) publish(t *testing.T) topic {
	t.Helper()
	aggregateType := harness.Unique("order-")
	published := topic{name: "outbox.event." + aggregateType, transactional: c.exactlyOnce}
	harness.CreateTopics(t, 1, published.name)
	tail := harness.NewTailAt(t, checker.Committed, published.name)
	p := harness.Start(t, harness.Command{Args: []string{"run", "--env-file", c.envFile}, Env: c.env})
	p.WaitActive(t)
	padding := strings.Repeat("x", 4000)
	for _, events := range []int{1, 500, 1} {
		first := len(published.lines) + 1
		last := len(published.lines) + events
		c.db.Exec(t, `INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload)
			SELECT n, $1, 'key-' || n, 'OrderPlaced', jsonb_build_array(n, $2::text) FROM generate_series($3::int, $4::int) n`,
			aggregateType, padding, first, last)
		for n := first; n <= last; n++ {
			published.lines = append(published.lines, fmt.Sprintf("key-%[1]d\t%[1]d\t[%[1]d, %[2]q]\n", n, padding))
		}
		tail.WaitRecords(t, last)
	}
	p.Stop(t)
	return published
}

func tempFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "settings")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

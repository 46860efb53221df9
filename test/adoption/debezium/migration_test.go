package debezium

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// migrationPayloads have what a database or Debezium rewrites. Expansion changes the data of the first three.
var migrationPayloads = []string{
	`{"total": 10.50, "coupon": null, "tags": [], "address": {"line2": null}}`,
	`{"rate": 0.12345678901234567890123, "lines": [{"sku": "a"}, {"sku": "b", "gift": true}], "none": null}`,
	`{"sizes": [1, 2.5]}`,
	`{"name": "Zoë \u00fc 日本 🎉 a\/b \"c\"\n", "id": 9007199254740993, "small": 1e-7, "options": {}}`,
	`{"z": 1,   "a": [1, null, 3], "inner": "{\"n\": 1}"}`,
}

// valueFormats are the ways in which a connector can write a payload.
var valueFormats = map[string]map[string]string{
	"string":           {},
	"json":             {"value.converter": jsonConverter, "value.converter.schemas.enable": "false"},
	"schemas":          {"value.converter": jsonConverter},
	"expanded":         {"value.converter": jsonConverter, "value.converter.schemas.enable": "false", router + "table.expand.json.payload": "true"},
	"expanded-schemas": {"value.converter": jsonConverter, router + "table.expand.json.payload": "true"},
}

// migrationCase is a set-up to migrate.
type migrationCase struct {
	service, payloadType string
	format               string // a key of valueFormats
	ids                  string // "serial", with created_at, or "uuid", as in Debezium's documentation
}

func (c migrationCase) String() string {
	return c.service + "/" + strings.Join([]string{c.payloadType, c.format, c.ids}, ",")
}

func migrationCases() []migrationCase {
	usual := []migrationCase{
		{"postgres", "jsonb", "expanded", "uuid"},
		{"postgres", "json", "expanded-schemas", "serial"},
		{"postgres", "text", "string", "serial"},
		{"mysql", "json", "json", "uuid"},
		{"mysql", "json", "expanded", "serial"},
		{"mariadb", "text", "expanded", "uuid"},
	}
	var all []migrationCase
	for service, types := range map[string][]string{"postgres": {"json", "jsonb", "text"}, "mysql": {"json", "text"}, "mariadb": {"json", "text"}} {
		for _, payloadType := range types {
			for format := range valueFormats {
				all = append(all, migrationCase{service, payloadType, format, "serial"}, migrationCase{service, payloadType, format, "uuid"})
			}
		}
	}
	return harness.SelectCases(all, usual...)
}

// migration is an application that keeps its rows, and its Debezium connector. The events are numbered from 1, and
// have that number as their type.
type migration struct {
	migrationCase
	*application
	connector       *connector
	config, envFile string
	written         int
}

const migrationAggregates = 5

func newMigration(t *testing.T, c migrationCase) *migration {
	t.Helper()
	m := &migration{migrationCase: c, application: newApplication(t, c.service)}
	id, created := "UUID", ""
	switch isMySQL := m.db.Dialect() == load.MySQL; {
	case c.ids == "serial" && isMySQL:
		id, created = "BIGINT AUTO_INCREMENT", ", created_at TIMESTAMP(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)"
	case c.ids == "serial":
		id, created = "BIGSERIAL", ", created_at TIMESTAMPTZ NOT NULL DEFAULT now()"
	case isMySQL:
		id = "CHAR(36)"
	}
	m.exec(t, "DROP TABLE outbox")
	m.exec(t, fmt.Sprintf(`CREATE TABLE outbox (id %s PRIMARY KEY, aggregatetype VARCHAR(255) NOT NULL,
		aggregateid VARCHAR(255) NOT NULL, type VARCHAR(255) NOT NULL, payload %s%s)`, id, c.payloadType, created))
	if m.db.Dialect() == load.Postgres {
		m.exec(t, "ALTER TABLE outbox OWNER TO cdc")
	} else {
		m.exec(t, "GRANT DELETE ON outbox TO "+m.db.(*harness.MySQL).Name)
	}

	options := maps.Clone(checkerOptions)
	maps.Copy(options, valueFormats[c.format])
	m.connector = newConnector(t, m.db, options)
	m.config, m.envFile = m.connector.writeConfig(t), filepath.Join(t.TempDir(), "outboxd.env")
	m.run(t, 0, "import-debezium", m.config, "--out", m.envFile)
	return m
}

func (m *migration) exec(t *testing.T, statement string, args ...any) {
	t.Helper()
	if m.db.Dialect() == load.Postgres {
		statement = strings.Replace(statement, "?", "$1", 1)
	}
	if _, err := m.db.SQL().ExecContext(t.Context(), statement, args...); err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
}

// write commits n events, one in each transaction.
func (m *migration) write(t *testing.T, n int) {
	t.Helper()
	for range n {
		m.written++
		id := "DEFAULT"
		if m.ids == "uuid" {
			id = fmt.Sprintf("'%08x-0000-4000-8000-%012x'", rand.Uint32(), m.written)
		}
		m.exec(t, fmt.Sprintf("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES (%s, '%s', '%d', '%d', ?)",
			id, m.load.Types[0], m.written%migrationAggregates, m.written), migrationPayloads[m.written%len(migrationPayloads)])
	}
}

// rows returns the numbers of the events in the table.
func (m *migration) rows(t *testing.T) (numbers []int) {
	t.Helper()
	rows, err := m.db.SQL().QueryContext(t.Context(), "SELECT type FROM outbox")
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	for rows.Next() {
		var n int
		expect.NoError(t, "scan", rows.Scan(&n))
		numbers = append(numbers, n)
	}
	slices.Sort(numbers)
	return numbers
}

// published waits for the last event of each aggregate, and returns the numbers of each one's records in their order.
func (m *migration) published(t *testing.T, topic string) (byKey [migrationAggregates][]int) {
	t.Helper()
	harness.Eventually(t, "the last events are in "+topic, func() bool {
		byKey = [migrationAggregates][]int{}
		last := map[int]bool{}
		for _, r := range harness.Records(t, topic) {
			header := r.Headers[slices.IndexFunc(r.Headers, func(h checker.Header) bool { return h.Name == "eventType" })]
			n, _ := strconv.Atoi(string(header.Value))
			byKey[n%migrationAggregates] = append(byKey[n%migrationAggregates], n)
			if n > m.written-migrationAggregates {
				last[n] = true
			}
		}
		return len(last) == migrationAggregates
	})
	return byKey
}

// expectOnly checks that Kafka has gained the events from first on, once and in order, since it had before.
func (m *migration) expectOnly(t *testing.T, what string, before [migrationAggregates][]int, first int) [migrationAggregates][]int {
	t.Helper()
	for n := first; n <= m.written; n++ {
		before[n%migrationAggregates] = append(before[n%migrationAggregates], n)
	}
	after := m.published(t, m.topic)
	expect.Equal(t, "records of each aggregate after "+what, fmt.Sprint(after), fmt.Sprint(before))
	return after
}

// outboxd runs a command with the imported settings, and returns its output.
func (m *migration) outboxd(t *testing.T, want int, args ...string) string {
	t.Helper()
	return m.run(t, want, append(args, "--env-file", m.envFile)...).Stdout()
}

func (m *migration) start(t *testing.T) *harness.Process {
	t.Helper()
	p := harness.Start(t, harness.Command{Args: []string{"run", "--env-file", m.envFile}, Env: m.env})
	p.WaitActive(t)
	return p
}

func (m *migration) verify(t *testing.T, want int) string {
	t.Helper()
	return m.outboxd(t, want, "verify", "--wait", "--allow-repeats")
}

// shadow publishes some events with both relays, compares them, and removes the shadow connector.
func (m *migration) shadow(t *testing.T) {
	t.Helper()
	name, production := harness.Unique("shadow"), m.env
	defer func() { m.env = production }()
	m.env = maps.Clone(production)
	maps.Copy(m.env, map[string]string{
		"OUTBOXD_NAME": name, "OUTBOXD_TOPIC": name + ".outbox.event.{aggregate_type}", "OUTBOXD_START": harness.DatedNow, "OUTBOXD_ON_REJECT": "skip",
	})
	if m.db.Dialect() == load.Postgres {
		m.env["OUTBOXD_POSTGRES_SLOT"], m.env["OUTBOXD_POSTGRES_PUBLICATION"] = name, name
	} else {
		m.env["OUTBOXD_MYSQL_SERVER_ID"] = fmt.Sprint(2000000000 + rand.IntN(1e9))
	}
	topic := name + "." + m.topic
	harness.CreateTopics(t, 6, topic)
	p := m.start(t)
	m.write(t, len(migrationPayloads))
	m.published(t, m.topic)
	m.published(t, topic)

	output := m.outboxd(t, 0, "verify", "--against", name+".")
	expect.Contains(t, "the comparison", output, "both relays have the same 5 events")
	isRewritten := strings.HasPrefix(m.format, "expanded") || m.service == "mysql" && m.payloadType == "json"
	expect.Equal(t, "the comparison announces a change", strings.Contains(output, "consumers will see that difference"), isRewritten)
	p.Stop(t)
	m.outboxd(t, 0, "teardown", "--abandon", "--yes")
}

// cutOver replaces Debezium with outboxd, and commits some events in between.
func (m *migration) cutOver(t *testing.T) *harness.Process {
	t.Helper()
	m.connector.stop(t)
	m.write(t, migrationAggregates)
	m.outboxd(t, 0, "import-debezium", m.config, "--apply", "--yes")
	return m.start(t)
}

// makeRecoverable applies the fix that check prints for a table whose rows cannot be put in order.
func (m *migration) makeRecoverable(t *testing.T, running *harness.Process) *harness.Process {
	t.Helper()
	output := m.outboxd(t, 0, "check")
	expect.Lacks(t, "check", output, "deletes its rows")
	fix := regexp.MustCompile(`(?m)^ +(ALTER .*);$`).FindStringSubmatch(output)
	if fix == nil {
		t.Fatalf("check prints no fix:\n%s", output)
	}
	running.Stop(t)
	m.exec(t, fix[1])
	if m.db.Dialect() == load.Postgres {
		harness.Ctl(t, "stop", m.service)
		harness.Ctl(t, "start", m.service)
		harness.Eventually(t, "the server is back", func() bool { return m.db.SQL().PingContext(t.Context()) == nil })
	} else {
		m.env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "outbox_seq"
	}
	return m.start(t)
}

// purgeAll purges with a boundary that includes Debezium's rows.
func (m *migration) purgeAll(t *testing.T, exit int) {
	t.Helper()
	boundary := []string{"--from-id", "00000000-0000-0000-0000-000000000000"}
	if m.ids == "serial" {
		boundary = []string{"--since", "2020-01-01"}
	}
	m.outboxd(t, exit, append([]string{"purge", "--older-than", "0s", "--yes"}, boundary...)...)
}

// The steps are those of docs/migrate/debezium.md, with a purge and a lost log before the rollback.
func TestWholeMigration(t *testing.T) {
	for _, c := range migrationCases() {
		t.Run(c.String(), func(t *testing.T) {
			t.Parallel()
			if c.service != "postgres" {
				harness.Exclusive(t, c.service) // its binlog is purged
			} else if c.ids == "uuid" {
				harness.Disposable(t, c.service) // a setting is changed
			}
			m := newMigration(t, c)
			m.connector.start(t)
			m.write(t, 5)
			m.shadow(t)

			m.env["OUTBOXD_ON_LOST_POSITION"] = "recover"
			p := m.cutOver(t)
			verified := m.verify(t, 0)
			expect.Contains(t, "verify after the cutover", verified, "Verified: 15 events delivered")
			expect.Lacks(t, "verify after the cutover", verified, "without a row")
			if c.ids == "uuid" {
				p = m.makeRecoverable(t, p)
			}
			imported := fmt.Sprint(m.rows(t))
			m.write(t, 5)
			m.verify(t, 0)
			expect.Lacks(t, "check", m.outboxd(t, 0, "check"), "table.recovery ")
			m.outboxd(t, 0, "purge", "--older-than", "0s", "--yes")
			expect.Equal(t, "rows after a purge without a boundary", fmt.Sprint(m.rows(t)), imported)
			records := m.published(t, m.topic)

			p.Stop(t)
			gap := m.written + 1
			m.write(t, 3*migrationAggregates)
			m.db.LosePosition(t)
			p = m.start(t)
			p.WaitLog(t, "recovered from a lost position", 1)
			m.write(t, 5)
			m.verify(t, 0)
			records = m.expectOnly(t, "the recovery", records, gap)

			m.purgeAll(t, 0)
			expect.Equal(t, "rows after the purge", fmt.Sprint(m.rows(t)), "[]")

			p.Stop(t)
			next := m.written + 1
			m.write(t, 5)
			var offsets any
			expect.NoError(t, "offsets", json.Unmarshal([]byte(m.outboxd(t, 0, "import-debezium", m.config, "--back")), &offsets))
			m.connector.request(t, http.MethodPatch, "/offsets", offsets)
			if m.db.Dialect() == load.MySQL && c.ids == "uuid" { // the table has a new column
				history := harness.Unique("schema-history-")
				harness.CreateTopics(t, 1, history)
				m.connector.config["schema.history.internal.kafka.topic"] = history
				m.connector.config["snapshot.mode"] = "recovery"
				m.connector.request(t, http.MethodPut, "/config", m.connector.config)
			}
			m.connector.resume(t)
			m.write(t, 5)
			m.expectOnly(t, "the rollback", records, next)
		})
	}
}

// The log is lost before outboxd has published any event that was written after the import.
func TestRecoveryRightAfterCutover(t *testing.T) {
	for _, c := range []migrationCase{{"postgres", "jsonb", "expanded", "uuid"}, {"postgres", "jsonb", "expanded", "serial"}} {
		t.Run(c.String(), func(t *testing.T) {
			t.Parallel()
			m := newMigration(t, c)
			m.env["OUTBOXD_ON_LOST_POSITION"] = "recover"
			m.connector.start(t)
			m.write(t, 5)
			m.published(t, m.topic)
			p := m.cutOver(t)
			m.verify(t, 0)
			p.Stop(t)

			records, gap := m.published(t, m.topic), m.written+1
			m.write(t, migrationAggregates) // one for each, so that their order does not matter
			m.db.LosePosition(t)
			m.start(t).WaitLog(t, "recovered from a lost position", 1)
			m.verify(t, 0)
			m.expectOnly(t, "the recovery", records, gap)
		})
	}
}

// In a table without keys, only Kafka shows whether the rows that outboxd has read since the import are still there.
func TestRecoveryRightAfterCutoverNoticesDeletedRows(t *testing.T) {
	t.Parallel()
	m := newMigration(t, migrationCase{"postgres", "jsonb", "expanded", "uuid"})
	m.connector.start(t)
	m.write(t, 5)
	m.published(t, m.topic)
	p := m.cutOver(t)
	m.verify(t, 0)
	p.Stop(t)

	m.write(t, 1)
	m.exec(t, "DELETE FROM outbox WHERE type IN ('10', '11')")
	m.db.LosePosition(t)
	expect.Contains(t, "recover", m.run(t, 2, "recover", "--yes", "--reason", "slot lost", "--env-file", m.envFile).Log(), "the newest row of public.outbox")
}

// Debezium's records need not equal their rows, but that excuses neither a row without a record nor a later update.
func TestCutoverKeepsUnpublishedAndAlteredRows(t *testing.T) {
	for _, c := range []migrationCase{{"postgres", "jsonb", "expanded", "uuid"}, {"mysql", "json", "expanded", "serial"}} {
		t.Run(c.String(), func(t *testing.T) {
			t.Parallel()
			m := newMigration(t, c)
			m.write(t, 1) // the connector takes no snapshot
			m.connector.start(t)
			m.write(t, 5)
			m.published(t, m.topic)
			m.cutOver(t)
			m.write(t, 5)
			m.published(t, m.topic)
			// outboxd has published both rows, although the first was there at the import.
			m.exec(t, "UPDATE outbox SET payload = ? WHERE type IN ('10', '15')", strings.Replace(migrationPayloads[0], `"coupon": null, `, "", 1))

			expect.Contains(t, "verify", m.verify(t, 1), "Not verified: 1 event is missing from Kafka, and 2 records are altered.")
			m.purgeAll(t, 1)
			expect.Equal(t, "rows after the purge", fmt.Sprint(m.rows(t)), "[1 10 15]")
		})
	}
}

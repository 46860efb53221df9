package debezium

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// connector is a Debezium connector on Kafka Connect.
type connector struct {
	name   string
	config map[string]string
	db     harness.Database
}

const router = "transforms.outbox."

// newConnector configures an outbox connector as in Debezium's documentation, plus the
// extra options. It does not start the connector.
func newConnector(t *testing.T, db harness.Database, extra map[string]string) *connector {
	t.Helper()
	u, err := url.Parse(db.URL("cdc"))
	if err != nil {
		t.Fatal(err)
	}
	password, _ := u.User.Password()
	database := strings.TrimPrefix(u.Path, "/")
	c := &connector{name: harness.Unique("debezium-"), db: db, config: map[string]string{
		"tasks.max": "1", "database.hostname": u.Hostname(), "database.port": u.Port(), "database.user": u.User.Username(), "database.password": password,
		"topic.prefix":  harness.Unique("shop"), // connectors with the same prefix block each other when they register metrics
		"snapshot.mode": "no_data", "tombstones.on.delete": "false",
		"key.converter": stringConverter, "value.converter": stringConverter,
		"transforms": "outbox", router + "type": "io.debezium.transforms.outbox.EventRouter",
	}}
	if u.Scheme == "postgres" {
		slot := harness.Unique("dbz_")
		maps.Copy(c.config, map[string]string{
			"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "database.dbname": database, "table.include.list": "public.outbox",
			"plugin.name": "pgoutput", "slot.name": slot, "publication.name": slot, "publication.autocreate.mode": "filtered",
			"status.update.interval.ms": "1000", // the test servers have a short wal_sender_timeout
		})
	} else {
		class := map[string]string{"mysql": "mysql.MySql", "mariadb": "mariadb.MariaDb"}[u.Scheme]
		history := harness.Unique("schema-history-")
		maps.Copy(c.config, map[string]string{
			"connector.class": "io.debezium.connector." + class + "Connector", "table.include.list": database + ".outbox", "database.include.list": database,
			"database.server.id": strconv.Itoa(100000 + rand.IntN(1e9)), "include.schema.changes": "false", "snapshot.locking.mode": "none",
			"schema.history.internal.kafka.bootstrap.servers": harness.Brokers(t)[0], "schema.history.internal.kafka.topic": history,
			"schema.history.internal.store.only.captured.tables.ddl": "true",
		})
		harness.CreateTopics(t, 1, history)
	}
	maps.Copy(c.config, extra)
	return c
}

const (
	stringConverter = "org.apache.kafka.connect.storage.StringConverter"
	jsonConverter   = "org.apache.kafka.connect.json.JsonConverter"
)

// writeConfig writes the connector's JSON for import-debezium and returns the path.
func (c *connector) writeConfig(t *testing.T) string {
	t.Helper()
	text, err := json.Marshal(map[string]any{"name": c.name, "config": c.config})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "connector.json")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func (c *connector) request(t *testing.T, method, path string, body any) map[string]any {
	t.Helper()
	return request(t, method, "/connectors/"+c.name+path, body)
}

// request calls Kafka Connect's REST API, retrying while the worker is busy.
func request(t *testing.T, method, path string, body any) map[string]any {
	t.Helper()
	var result map[string]any
	harness.Eventually(t, method+" "+path, func() bool {
		text, err := json.Marshal(body)
		if err != nil {
			t.Fatal(err)
		}
		request, err := http.NewRequestWithContext(t.Context(), method, harness.RequireEnv(t, "OUTBOXD_TEST_CONNECT")+path, bytes.NewReader(text))
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set("Content-Type", "application/json")
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return false
		}
		defer func() { _ = response.Body.Close() }()
		text, err = io.ReadAll(response.Body)
		switch {
		case err != nil || response.StatusCode == http.StatusConflict || response.StatusCode >= 500 || response.StatusCode == http.StatusNotFound:
			return false
		case response.StatusCode >= 400:
			t.Fatalf("%s %s: %d %s", method, path, response.StatusCode, text)
		}
		result = nil
		return len(text) == 0 || json.Unmarshal(text, &result) == nil
	})
	return result
}

// start creates the connector and waits until it is streaming.
func (c *connector) start(t *testing.T) {
	t.Helper()
	t.Cleanup(func() { c.remove(t) })
	c.waitStreaming(t, func() { c.request(t, http.MethodPut, "/config", c.config) })
}

// resume restarts a stopped connector and waits until it is streaming.
func (c *connector) resume(t *testing.T) {
	t.Helper()
	c.waitStreaming(t, func() { c.request(t, http.MethodPut, "/resume", nil) })
}

// waitStreaming calls action and waits for a new replication session. Existing sessions
// do not count, because the server may be slow to notice that one has disconnected.
func (c *connector) waitStreaming(t *testing.T, action func()) {
	t.Helper()
	query := `SELECT coalesce(max(pid), 0) FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid
		WHERE database = current_database() AND state IN ('catchup', 'streaming') AND NOT pid = ANY (string_to_array($1, ',')::int[])`
	all := `SELECT coalesce(string_agg(pid::text, ','), '') FROM pg_stat_replication`
	if c.db.Dialect() == load.MySQL {
		query = `SELECT coalesce(max(id), 0) FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%' AND NOT find_in_set(id, ?)`
		all = `SELECT coalesce(group_concat(id), '') FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'`
		query += ` AND user = '` + c.config["database.user"] + `'`
	}
	var before string
	harness.Eventually(t, "the replication sessions are listed", func() bool { // MySQL fails the query while a running statement contains an emoji
		return c.db.SQL().QueryRowContext(t.Context(), all).Scan(&before) == nil
	})
	action()
	lastCheck := time.Now()
	harness.Eventually(t, c.name+" is streaming", func() bool {
		if time.Since(lastCheck) > time.Second { // limit the load on Kafka Connect
			c.requireNotFailed(t)
			lastCheck = time.Now()
		}
		var reader int
		return c.db.SQL().QueryRowContext(t.Context(), query, before).Scan(&reader) == nil && reader > 0
	})
}

// requireNotFailed fails the test if the connector or its task has failed.
func (c *connector) requireNotFailed(t *testing.T) {
	t.Helper()
	if status := fmt.Sprint(c.request(t, http.MethodGet, "/status", nil)); strings.Contains(status, "FAILED") {
		t.Fatalf("%s: %.3000s", c.name, status)
	}
}

// stop stops the connector, as an operator does before a cutover.
func (c *connector) stop(t *testing.T) {
	t.Helper()
	c.request(t, http.MethodPut, "/stop", nil)
	harness.Eventually(t, c.name+" is stopped", func() bool {
		status := c.request(t, http.MethodGet, "/status", nil)
		tasks, _ := status["tasks"].([]any)
		return len(tasks) == 0 && strings.Contains(fmt.Sprint(status["connector"]), "STOPPED")
	})
}

// offset returns the offset of a stopped connector, and the path of a copy in Debezium Server's file format.
func (c *connector) offset(t *testing.T) (offset, file string) {
	t.Helper()
	text, err := json.Marshal(c.request(t, http.MethodGet, "/offsets", nil))
	if err != nil {
		t.Fatal(err)
	}
	var result struct {
		Offsets []struct{ Partition, Offset json.RawMessage }
	}
	if err := json.Unmarshal(text, &result); err != nil || len(result.Offsets) != 1 {
		t.Fatalf("offsets %s: %v", text, err)
	}
	found := result.Offsets[0]
	file = filepath.Join(t.TempDir(), "offsets.dat")
	out, err := exec.CommandContext(t.Context(), "java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx128m", "-cp", filepath.Join(harness.RequireEnv(t, "OUTBOXD_TEST_CONNECT_LIBS"), "*"),
		"../../../internal/debezium/testdata/Offsets.java", file, fmt.Sprintf(`[%q,%s]`, c.name, found.Partition), string(found.Offset)).CombinedOutput()
	if err != nil {
		t.Fatalf("write the offsets file: %v\n%s", err, out)
	}
	return string(found.Offset), file
}

func (c *connector) remove(t *testing.T) {
	client := http.Client{Timeout: 30 * time.Second}
	harness.Eventually(t, c.name+" is removed", func() bool { // the request fails while the worker is busy
		request, err := http.NewRequest(http.MethodDelete, harness.RequireEnv(t, "OUTBOXD_TEST_CONNECT")+"/connectors/"+c.name, nil) // t.Context is canceled during cleanup
		if err != nil {
			t.Fatal(err)
		}
		response, err := client.Do(request)
		if err != nil {
			return false
		}
		_ = response.Body.Close()
		return response.StatusCode == http.StatusNoContent || response.StatusCode == http.StatusNotFound
	})
}

// Package mysqlcluster runs the binary against a MariaDB Galera cluster and a MySQL Group Replication
// group. The tests change cluster state, so they run one at a time.
package mysqlcluster

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// connector is one outbox table and checkpoint. Its events go to stdout, with the keys 1, 2, 3 and so on.
type connector struct {
	t          *testing.T
	db         *harness.MySQL
	checkpoint string
	inserted   int
}

func newConnector(t *testing.T, service string) *connector {
	t.Helper()
	db := harness.NewMySQL(t, service)
	db.CreateOutbox(t, harness.Plain)
	return &connector{t: t, db: db, checkpoint: filepath.Join(t.TempDir(), "checkpoint.json")}
}

type host interface{ Addr() string }

func hosts(all ...host) string {
	addrs := make([]string, len(all))
	for i, h := range all {
		addrs[i] = h.Addr()
	}
	return strings.Join(addrs, ",")
}

func proxyTo(t *testing.T, h host) *faultproxy.Proxy {
	t.Helper()
	proxy, err := faultproxy.New(h.Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Close)
	return proxy
}

func (c *connector) start(addrs string, args ...string) *harness.Process {
	c.t.Helper()
	return harness.Start(c.t, harness.Command{Args: args, Env: map[string]string{
		"OUTBOXD_NAME": "orders", "OUTBOXD_TABLES": "outbox", "OUTBOXD_SINK": "stdout", "OUTBOXD_CHECKPOINT": "file:" + c.checkpoint,
		"OUTBOXD_SOURCE_URL": strings.Replace(c.db.URL("cdc"), c.db.Addr(), addrs, 1),
	}})
}

func (c *connector) active(addrs string) *harness.Process {
	c.t.Helper()
	p := c.start(addrs)
	p.WaitActive(c.t)
	return p
}

func (c *connector) insert(node *harness.MySQL, n int) {
	c.t.Helper()
	for range n {
		c.inserted++
		node.Exec(c.t, "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', ?, 'created', '{}')", c.inserted)
	}
}

func (c *connector) awaitPublished(p *harness.Process, n int) {
	c.t.Helper()
	harness.Eventually(c.t, strconv.Itoa(n)+" events are published", func() bool {
		if !p.Running() {
			c.t.Fatalf("outboxd exited:\n%s", p.Log())
		}
		published, _ := p.Metric("outboxd_events_delivered_total")
		return int(published) >= n
	})
}

// wantEvents stops p once it has published the events from first on, and requires each of them once, in order.
func (c *connector) wantEvents(p *harness.Process, first int) {
	c.t.Helper()
	var got, want []string
	for i := first; i <= c.inserted; i++ {
		want = append(want, strconv.Itoa(i))
	}
	c.awaitPublished(p, len(want))
	p.Stop(c.t)
	for line := range strings.Lines(p.Stdout()) {
		var record struct{ Key string }
		if err := json.Unmarshal([]byte(line), &record); err != nil {
			c.t.Fatal(err)
		}
		got = append(got, record.Key)
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("published %v, want %v", got, want)
	}
}

func (c *connector) wantExit(p *harness.Process, code int, texts ...string) {
	c.t.Helper()
	if got := p.Wait(c.t); got != code {
		c.t.Fatalf("exit code %d, want %d:\n%s", got, code, p.Log())
	}
	output := p.Stdout() + p.Log()
	for _, text := range texts {
		if !strings.Contains(output, text) {
			c.t.Errorf("%q is missing from:\n%s", text, output)
		}
	}
}

// savedPosition returns the checkpoint's position in its encoded form.
func (c *connector) savedPosition(addrs string) string {
	c.t.Helper()
	p := c.start(addrs, "checkpoint", "show", "--json")
	c.wantExit(p, 0)
	var saved struct{ Position string }
	if err := json.Unmarshal([]byte(p.Stdout()), &saved); err != nil {
		c.t.Fatal(err)
	}
	return saved.Position
}

// check returns one result of `outboxd check`.
func (c *connector) check(addrs, id string) preflight.JSON {
	c.t.Helper()
	p := c.start(addrs, "check", "--json")
	p.Wait(c.t)
	var results []preflight.JSON
	if err := json.Unmarshal([]byte(p.Stdout()), &results); err != nil {
		c.t.Fatal(err)
	}
	i := slices.IndexFunc(results, func(r preflight.JSON) bool { return r.ID == id })
	if i < 0 {
		c.t.Fatalf("check reports no %s: %+v", id, results)
	}
	return results[i]
}

func value(t *testing.T, node *harness.MySQL, query string) (v string) {
	t.Helper()
	if err := node.SQL().QueryRow(query).Scan(&v); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return v
}

// cleanup runs statements when the test ends.
func cleanup(t *testing.T, node *harness.MySQL, statements ...string) {
	t.Cleanup(func() {
		for _, statement := range statements {
			if _, err := node.SQL().Exec(statement); err != nil {
				t.Errorf("%s: %v", statement, err)
			}
		}
	})
}

// oneActive starts two instances that prefer different nodes. The second waits until the first has stopped.
func (c *connector) oneActive(a, b *harness.MySQL) {
	c.t.Helper()
	first := c.active(hosts(a, b))
	c.insert(b, 5)
	c.awaitPublished(first, 5)
	second := c.start(hosts(b, a))
	second.WaitLog(c.t, " on "+a.Addr(), 0)
	c.wantEvents(first, 1)
	c.insert(b, 5)
	c.wantEvents(second, 6)
}

package kubernetes

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// installOutbox installs a connector for o. Its password is in a Secret of its own.
func installOutbox(t *testing.T, n namespace, o *harness.Outbox) *node {
	t.Helper()
	source, err := url.Parse(o.Env["OUTBOXD_SOURCE_URL"])
	if err != nil {
		t.Fatal(err)
	}
	password, _ := source.User.Password()
	source.User = url.User(source.User.Username())
	n.put(t, "secrets", "db", "password", password)
	n.put(t, "secrets", "admin", "token", "the-first-admin-token")
	n.run(t, "helm", "install", "shop", chart, "-n", n.name, "-f", tempFile(t, fmt.Sprintf(`
image: {repository: registry.example/outboxd, tag: v1}
defaults:
  minReadySeconds: 0
  env: {OUTBOXD_KAFKA_BROKERS: %q, OUTBOXD_CHECKPOINT: %q}
connectors:
  - name: %s
    env: {OUTBOXD_SOURCE_URL: %q}
    files:
      OUTBOXD_SOURCE_PASSWORD_FILE: {secret: db, key: password}
      OUTBOXD_HTTP_TOKEN_FILE: {secret: admin, key: token}
`, o.Env["OUTBOXD_KAFKA_BROKERS"], o.Env["OUTBOXD_CHECKPOINT"], harness.Unique("orders-"), source)))
	node := &node{namespace: n}
	node.waitRollout(t)
	return node
}

func (n *node) upgrade(t *testing.T, set string) {
	t.Helper()
	n.run(t, "helm", "upgrade", "shop", chart, "-n", n.name, "--reuse-values", "--set", set)
}

func (n *node) has(match func(*instance) bool) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(n.instances)), match)
}

func testRolloutsLoseNothing(t *testing.T, ns namespace) {
	o := harness.NewOutbox(t, "postgres", 3)
	n := installOutbox(t, ns, o)
	o.Commit(t, 100)
	o.Tail.WaitEvents(t, 100)

	// A command in the pod uses a rotated token, and the running instance accepts it.
	n.put(t, "secrets", "admin", "token", "the-second-admin-token")
	active := n.active
	n.environment(t, active.pod, active.Dir)
	if token := readFile(t, active.env["OUTBOXD_HTTP_TOKEN_FILE"]); token != "the-second-admin-token" {
		t.Fatalf("the mounted token is %q", token)
	}
	active.exec(t, "parked", "list")
	if out := n.standby.exec(t, "list"); !strings.Contains(out, active.env["OUTBOXD_NAME"]) {
		t.Errorf("list printed:\n%s", out)
	}

	// A drain can evict the active instance, but not its standby as well.
	first, second := active.pod.name(), n.standby.pod.name()
	harness.Eventually(t, "the active instance is evicted", func() bool { return n.evict(t, first) })
	if n.evict(t, second) {
		t.Fatal("both instances were evicted")
	}
	o.Commit(t, 100)
	n.waitRollout(t)

	old := n.active
	n.upgrade(t, "image.tag=v2,defaults.env.OUTBOXD_START=resume")
	n.until(t, "the old active instance is replaced", func() bool {
		o.Commit(t, 5)
		return !n.runs(old)
	})
	n.waitRollout(t)

	// Pods that cannot reach Kafka never become ready, so the rollout leaves the working ones alone.
	working := []*instance{n.active, n.standby}
	n.upgrade(t, "defaults.env.OUTBOXD_KAFKA_BROKERS="+harness.FreeAddr(t))
	n.until(t, "a startup probe fails", func() bool {
		if !n.runs(working[0]) || !n.runs(working[1]) {
			t.Fatal("a working pod was replaced")
		}
		return n.has(func(i *instance) bool { return i.startupFailures > 0 && !slices.Contains(working, i) })
	})
	n.run(t, "helm", "rollback", "shop", "-n", n.name)
	n.waitRollout(t)

	o.Commit(t, 100)
	o.Finish(t, n.active.Process, "an eviction, an upgrade and a rollback", 0)
}

func testHeldInstances(t *testing.T, ns namespace) {
	o := harness.NewOutbox(t, "postgres", 1)
	n := installOutbox(t, ns, o)
	n.upgrade(t, "defaults.env.OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=1KiB")
	n.waitRollout(t)

	const oversized = `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ($1, 'a', 'created', to_jsonb(repeat('x', 2000)))`
	if _, err := o.DB.SQL().Exec(oversized, o.Type()); err != nil {
		t.Fatal(err)
	}
	allHeld := func() bool {
		return len(n.inState("held")) == 2 && !n.has(func(i *instance) bool { return i.ready == "True" }) &&
			n.list(t, "poddisruptionbudgets", nil)[0].text("status.currentHealthy") == "0"
	}
	n.until(t, "both instances are held and not ready", allHeld)
	var evicted string
	for name, i := range n.instances {
		if evicted = name; !i.probe("livenessProbe") {
			t.Errorf("%s would be restarted", name)
		}
	}
	if !n.evict(t, evicted) {
		t.Error("a held instance blocks a node drain")
	}
	n.until(t, "its replacement is held", func() bool { return n.instances[evicted] == nil && allHeld() })

	// The fix rolls out although no old pod is ready.
	n.upgrade(t, "defaults.env.OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=1MiB")
	n.waitRollout(t)
	o.Tail.WaitRecords(t, 1)
}

// Whichever pod is active reports a tenant that lacks its columns, so no rollout could wait for that to end.
func testWaitingTenantBlocksNoRollout(t *testing.T, ns namespace) {
	o := harness.NewOutbox(t, "postgres", 1)
	n := installOutbox(t, ns, o)
	n.upgrade(t, "defaults.env.OUTBOXD_TABLES=public.outbox*")
	n.waitRollout(t)
	n.active.WaitActive(t)
	if _, err := o.DB.SQL().Exec("CREATE TABLE outbox_unfinished (id INT PRIMARY KEY)"); err != nil {
		t.Fatal(err)
	}
	alerts := func() bool {
		return n.has(func(i *instance) bool {
			tables, _ := i.Metric("outboxd_unpublished_tables")
			code, _ := i.Get("/readyz")
			return tables == 1 && code == http.StatusServiceUnavailable
		})
	}
	n.until(t, "the tenant is reported", alerts)

	n.upgrade(t, "image.tag=v2")
	n.waitRollout(t)
	n.until(t, "a new pod reports the tenant", alerts)
	n.until(t, "both new pods are ready", func() bool { return !n.has(func(i *instance) bool { return i.ready != "True" }) })
	o.Commit(t, 10)
	o.Finish(t, n.active.Process, "an upgrade beside a waiting tenant", 0)
}

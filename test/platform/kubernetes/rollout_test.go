package kubernetes

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// A release is the chart with one connector, which publishes an outbox.
type release struct {
	namespace
	outbox   *harness.Outbox
	db       *harness.Postgres
	replicas int
}

// install starts the connector's installation. Its password is in a Secret of its own.
func install(t *testing.T, n namespace, replicas int) release {
	t.Helper()
	o := harness.NewOutbox(t, "postgres", 3)
	r := release{n, o, o.DB.(*harness.Postgres), replicas}
	n.put(t, "secrets", "db", "password", "cdc-pw")
	n.put(t, "secrets", "admin", "token", "the-first-admin-token")
	n.run(t, "helm", "install", "shop", chart, "-n", n.name, "-f", tempFile(t, fmt.Sprintf(`
image: {repository: registry.example/outboxd, tag: v1}
defaults:
  replicas: %d
  resources: {requests: {cpu: 10m}} # all tests share one node
  env: {OUTBOXD_KAFKA_BROKERS: %q, OUTBOXD_CHECKPOINT: %q}
connectors:
  - name: %s
    env: {OUTBOXD_SOURCE_URL: "postgres://cdc@%s/%s?sslmode=disable"}
    files:
      OUTBOXD_SOURCE_PASSWORD_FILE: {secret: db, key: password}
      OUTBOXD_HTTP_TOKEN_FILE: {secret: admin, key: token}
`, replicas, kafkaAddress, o.Env["OUTBOXD_CHECKPOINT"], n.name, postgresAddress, r.db.Name)))
	return r
}

func (r release) upgrade(t *testing.T, set string) {
	t.Helper()
	r.run(t, "helm", "upgrade", "shop", chart, "-n", r.name, "--reuse-values", "--set", set)
}

// waitRollout waits until the Deployment is rolled out and its old pods are gone, and returns the pods by their roles.
func (r release) waitRollout(t *testing.T) (active pod, standbys []pod) {
	t.Helper()
	harness.Eventually(t, "the rollout is complete", func() bool {
		d, pods, want := r.list(t, "deployments", nil)[0], r.pods(t), fmt.Sprint(r.replicas)
		if d.text("status.observedGeneration") != d.text("metadata.generation") || len(pods) != r.replicas ||
			d.text("status.updatedReplicas") != want || d.text("status.availableReplicas") != want {
			return false
		}
		found := inState(t, pods, "active")
		if len(found) != 1 {
			return false
		}
		active, standbys = found[0], inState(t, pods, "standby")
		return len(standbys) == r.replicas-1
	})
	return active, standbys
}

// startWriter commits events until requireEveryEvent.
func (r release) startWriter(t *testing.T) *load.Load {
	t.Helper()
	config := r.outbox.Load()
	config.PerSecond = 50
	writer, err := load.Start(t.Context(), r.db.SQL(), config)
	if err != nil {
		t.Fatal(err)
	}
	return writer
}

// waitPublishing waits for events that the writer has yet to commit.
func (r release) waitPublishing(t *testing.T, writer *load.Load, when string) {
	t.Helper()
	want := writer.Committed() + 100
	harness.Eventually(t, "events are published "+when, func() bool {
		_, events := r.outbox.Tail.Counts()
		return events >= want
	})
}

// requireEveryEvent stops the writer and then the connector. The topics must have each event once, and in order.
func (r release) requireEveryEvent(t *testing.T, writer *load.Load) {
	t.Helper()
	if _, err := writer.Stop(); err != nil {
		t.Fatal(err)
	}
	events := r.db.CommittedEvents(t, harness.Plain.Checker())
	r.outbox.Tail.WaitEvents(t, len(events))
	r.run(t, "helm", "uninstall", "shop", "-n", r.name)
	r.waitPods(t, 0)
	report := checker.Check(events, harness.Records(t, r.outbox.Topics...))
	t.Log(report.Summary())
	checker.Require(t, report, 0)
}

// With one replica, the broken pod is the only standby when the active one is evicted, and so it gets the lease.
func testEvictionDuringStalledUpgrade(t *testing.T, n namespace) {
	r := install(t, n, 1)
	active, _ := r.waitRollout(t)
	writer := r.startWriter(t)

	r.upgrade(t, "defaults.env.OUTBOXD_KAFKA_BROKERS="+nodeAddress+":1")
	var broken string
	harness.Eventually(t, "the new pod is a standby whose readiness probe fails", func() bool {
		standbys := inState(t, r.pods(t), "standby")
		if len(standbys) == 0 {
			return false
		}
		broken = standbys[0].name()
		return slices.ContainsFunc(r.list(t, "events", nil), func(e object) bool {
			return e.text("involvedObject.name") == broken && strings.HasPrefix(e.text("message"), "Readiness probe failed")
		})
	})
	r.waitPublishing(t, writer, "beside the broken pod")
	expect.Equal(t, "the working pod's time of deletion", r.get(t, "pods", active.name()).text("metadata.deletionTimestamp"), "")

	r.cordoned(t, func() { // so that the evicted pod's replacement comes too late for the lease
		expect.Equal(t, "the evicted instance's exit code", r.evictAndWait(t, active.name()), "0")
		harness.Eventually(t, "the broken pod has the lease", func() bool {
			return r.db.Int(t, `SELECT count(*) FROM pg_locks l JOIN pg_database d ON d.oid = l.database
				WHERE locktype = 'advisory' AND granted AND datname = current_database()`) > 0
		})
	})
	r.waitPublishing(t, writer, "after the eviction, while the upgrade is stalled")
	expect.Contains(t, "the broken pod's log", r.run(t, "kubectl", "logs", "-n", r.name, broken), "giving up the lease")
	expect.Equal(t, "the broken pod is ready", r.get(t, "pods", broken).isReady(), false)

	r.run(t, "helm", "rollback", "shop", "-n", r.name)
	r.waitRollout(t)
	r.waitPublishing(t, writer, "after the rollback")
	r.requireEveryEvent(t, writer)
}

func testDrainAndUpgrade(t *testing.T, n namespace) {
	r := install(t, n, 2)
	active, standbys := r.waitRollout(t)
	writer := r.startWriter(t)
	r.waitPublishing(t, writer, "after the installation")

	r.cordoned(t, func() {
		expect.Equal(t, "the evicted instance's exit code", r.evictAndWait(t, active.name()), "0")
		if r.evict(t, standbys[0].name()) {
			t.Fatal("both instances were evicted")
		}
		r.waitPublishing(t, writer, "by the standby")
	})
	r.waitRollout(t)

	r.upgrade(t, "image.tag=v2,defaults.env.OUTBOXD_START=resume")
	active, _ = r.waitRollout(t)
	active.require(t, map[string]string{"spec.containers.0.image": "registry.example/outboxd:v2"})
	r.waitPublishing(t, writer, "after the upgrade")
	r.requireEveryEvent(t, writer)
}

// A command in the pod uses a rotated token, and the running instance accepts it.
func testCommandsInPods(t *testing.T, n namespace) {
	r := install(t, n, 2)
	active, standbys := r.waitRollout(t)
	r.put(t, "secrets", "admin", "token", "the-second-admin-token")
	r.node.Await(t, "the pod has the new token", "grep", "the-second-admin-token",
		"/var/lib/kubelet/pods/"+active.text("metadata.uid")+"/volumes/kubernetes.io~projected/files/OUTBOXD_HTTP_TOKEN_FILE")
	r.exec(t, active.name(), "parked", "list")
	connectors, _ := r.exec(t, standbys[0].name(), "list")
	expect.Contains(t, "the output of list", connectors, r.name)
}

func testHeldInstances(t *testing.T, n namespace) {
	r := install(t, n, 2)
	r.upgrade(t, "defaults.env.OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=1KiB")
	r.waitRollout(t)

	r.db.Exec(t, `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ($1, 'a', 'created', to_jsonb(repeat('x', 2000)))`, r.outbox.Type())
	var held []pod
	allHeld := func() bool {
		held = inState(t, r.pods(t), "held")
		return len(held) == 2 && !slices.ContainsFunc(held, pod.isReady) &&
			r.list(t, "poddisruptionbudgets", nil)[0].text("status.currentHealthy") == "0"
	}
	harness.Eventually(t, "both instances are held and not ready", allHeld)
	for _, p := range held {
		code, _ := p.get(p.text("spec.containers.0.livenessProbe.httpGet.path"))
		expect.Equal(t, "a held instance's answer to the liveness probe", code, http.StatusOK)
	}
	expect.Equal(t, "a held instance's exit code, which is that of its error", r.evictAndWait(t, held[0].name()), "4")
	harness.Eventually(t, "its replacement is held", allHeld)

	// The fix rolls out although no old pod is ready.
	r.upgrade(t, "defaults.env.OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=1MiB")
	r.waitRollout(t)
	r.outbox.Tail.WaitRecords(t, 1)
}

// Whichever pod is active reports a tenant that lacks its columns, so no rollout could wait for that to end.
func testWaitingTenantBlocksNoRollout(t *testing.T, n namespace) {
	r := install(t, n, 2)
	r.upgrade(t, "defaults.env.OUTBOXD_TABLES=public.outbox*")
	r.waitRollout(t)
	writer := r.startWriter(t)
	r.waitPublishing(t, writer, "before the tenant exists")
	r.db.Exec(t, "CREATE TABLE outbox_unfinished (id INT PRIMARY KEY)")
	oneUnpublishedTable := regexp.MustCompile(`(?m)^outboxd_unpublished_tables\S* 1$`)
	alerts := func() bool {
		return slices.ContainsFunc(r.pods(t), func(p pod) bool {
			_, metrics := p.get("/metrics")
			code, _ := p.get("/readyz")
			return oneUnpublishedTable.MatchString(metrics) && code == http.StatusServiceUnavailable
		})
	}
	harness.Eventually(t, "the tenant is reported", alerts)

	r.upgrade(t, "image.tag=v2")
	r.waitRollout(t)
	harness.Eventually(t, "a new pod reports the tenant", alerts)
	harness.Eventually(t, "both new pods are ready", func() bool {
		return !slices.ContainsFunc(r.pods(t), func(p pod) bool { return !p.isReady() })
	})
	r.requireEveryEvent(t, writer)
}

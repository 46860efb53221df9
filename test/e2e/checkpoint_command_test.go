package e2e

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestCheckpointShowAndDelete(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		if out := f.run(0, "checkpoint", "show"); !strings.Contains(out, "no checkpoint has been saved") {
			t.Errorf("before the first start: %s", out)
		}
		f.deliverAndStop(10)
		var shown map[string]any
		if err := json.Unmarshal([]byte(f.run(0, "checkpoint", "show", "--json")), &shown); err != nil {
			t.Fatal(err)
		}
		if shown["position"] == "" || shown["intent"] != false {
			t.Errorf("checkpoint show: %v", shown)
		}
		f.run(2, "checkpoint", "delete") // needs confirmation, and there is no terminal
		var deleted struct {
			Name    string
			Deleted bool
		}
		if err := json.Unmarshal([]byte(f.run(0, "checkpoint", "delete", "--yes", "--json")), &deleted); err != nil || deleted.Name != shown["name"] || !deleted.Deleted {
			t.Errorf("checkpoint delete: %+v, %v", deleted, err)
		}
		if out := f.run(0, "checkpoint", "show"); !strings.Contains(out, "no checkpoint has been saved") {
			t.Errorf("after delete: %s", out)
		}
	})
}

// checkpoint show retries while the broker is unreachable, as it is just after a restart.
func TestCheckpointShowWaitsForBroker(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"mysql", inTopic, harness.Plain}).withTopics()
	f.deliverAndStop(10)
	proxy, err := faultproxy.Listen(harness.FreeAddr(t), harness.Brokers(t)[0])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Close)
	proxy.Refuse()
	c := f.command("OUTBOXD_KAFKA_BROKERS=" + proxy.Addr())
	c.Args = []string{"checkpoint", "show"}
	p := harness.Start(t, c)
	harness.Eventually(t, "the command retries", func() bool { return proxy.Connects() > 1 })
	proxy.Heal()
	if code := p.Wait(t); code != 0 || !strings.Contains(p.Stdout(), "position") {
		t.Errorf("exit code %d: %s", code, p.Stdout()+p.Log())
	}
}

// The checkpoint moves from a file to Kafka and back without duplicates.
func TestCheckpointCopyMovesBetweenStores(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		topic := harness.Unique("copied-")
		harness.DeleteTopicsLater(t, topic)
		first := f.env["OUTBOXD_CHECKPOINT"]
		stores := []string{first, "kafka:" + topic, "file:copied.checkpoint", first}
		for i, store := range stores {
			f.env["OUTBOXD_CHECKPOINT"] = store
			p := f.startActive()
			f.commit(100)
			f.waitDelivered()
			if i == len(stores)-1 {
				f.finish(p, "checkpoint copied", 0)
				return
			}
			next := stores[i+1]
			if out := f.run(2, "checkpoint", "copy", "--to", next); strings.Contains(out, "copied") {
				t.Errorf("copy succeeded while an instance was running: %s", out)
			}
			p.Stop(t)
			f.commit(50)
			args := []string{"checkpoint", "copy", "--to", next}
			if next == first { // the target holds an older position
				f.run(2, args...)
				args = append(args, "--yes")
			}
			if out := f.run(0, args...); !strings.Contains(out, next) {
				t.Errorf("copy to %s: %s", next, out)
			}
			if out := f.run(0, args...); !strings.Contains(out, "already") {
				t.Errorf("second copy to %s: %s", next, out)
			}
		}
	})
}

// Moving to another Kafka cluster goes through a checkpoint file, because a command connects to only one cluster.
// Events committed during the move reach the new cluster, and none is duplicated.
func TestCheckpointCopyMovesToAnotherCluster(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}, {"mysql", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(100)
		f.commit(50)
		f.run(0, "checkpoint", "copy", "--to", "file:moving.checkpoint")
		other, err := kfake.NewCluster(kfake.NumBrokers(1))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(other.Close)
		store := f.env["OUTBOXD_CHECKPOINT"]
		f.env["OUTBOXD_KAFKA_BROKERS"], f.env["OUTBOXD_CHECKPOINT"] = strings.Join(other.ListenAddrs(), ","), "file:moving.checkpoint"
		f.run(0, "setup", "--yes", "--topics", strings.Join(f.topics, ","))
		f.run(0, "checkpoint", "copy", "--to", store)
		f.env["OUTBOXD_CHECKPOINT"], f.env["OUTBOXD_START"] = store, "resume"
		p := f.startActive()
		f.commit(50)
		harness.Eventually(t, "100 events are delivered to the new cluster", func() bool { n, _ := p.Metric("outboxd_events_delivered_total"); return n == 100 })
		p.Stop(t)
		moved, err := checker.ReadTopics(t.Context(), other.ListenAddrs(), f.level, f.topics...)
		if err != nil {
			t.Fatal(err)
		}
		if before := harness.Records(t, f.topics...); len(before) != 100 || len(moved) != 100 {
			t.Errorf("%d records in the old cluster and %d in the new one, want 100 each", len(before), len(moved))
		}
		seen := map[string]bool{}
		for _, r := range append(moved, harness.Records(t, f.topics...)...) {
			for _, h := range r.Headers {
				if h.Name == "id" {
					seen[string(h.Value)] = true
				}
			}
		}
		if len(seen) != 200 {
			t.Errorf("%d distinct events, want 200", len(seen))
		}
	})
}

// Setting an earlier position republishes the events after it. A position that the server no longer has is rejected.
func TestCheckpointSetRewindsPosition(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}, on("mysql")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(20)
		show := func() (shown struct{ Position string }) {
			if err := json.Unmarshal([]byte(f.run(0, "checkpoint", "show", "--json")), &shown); err != nil {
				t.Fatal(err)
			}
			return shown
		}
		position := show().Position
		f.run(2, "checkpoint", "set", "--to", position) // needs confirmation, and there is no terminal
		f.run(2, "checkpoint", "set", "--to", "yesterday", "--yes")
		f.commit(20)
		p := f.startActive()
		if out := f.run(2, "checkpoint", "set", "--to", position, "--yes"); out != "" {
			t.Errorf("checkpoint set ran while an instance was running: %s", out)
		}
		f.waitDelivered()
		p.Stop(t)
		if v.isPostgres() { // advance the slot past the position
			harness.Eventually(t, "the slot is advanced", func() bool {
				_, err := f.db.SQL().ExecContext(t.Context(), "SELECT pg_replication_slot_advance(slot_name, pg_current_wal_lsn()) FROM pg_replication_slots WHERE database = current_database()")
				return err == nil
			})
			f.run(3, "checkpoint", "set", "--to", position, "--yes")
			f.run(0, "checkpoint", "delete", "--yes")
			position = f.queryString("SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE database = current_database()")
		}
		if out := f.run(0, "checkpoint", "set", "--to", position, "--reason", "as a test", "--yes"); !strings.Contains(out, show().Position) {
			t.Errorf("set: %s", out)
		}
		p = f.startActive()
		f.commit(20)
		f.finish(p, "checkpoint set", 20)
	})
}

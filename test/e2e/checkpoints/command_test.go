package checkpoints

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestCheckpointShowAndDelete(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mariadb")).WithTopics()
	if out := f.Run(0, "checkpoint", "show"); !strings.Contains(out, "no checkpoint has been saved") {
		t.Errorf("before the first start: %s", out)
	}
	f.DeliverAndStop(10)
	var shown map[string]any
	if err := json.Unmarshal([]byte(f.Run(0, "checkpoint", "show", "--json")), &shown); err != nil {
		t.Fatal(err)
	}
	if shown["position"] == "" || shown["intent"] != false {
		t.Errorf("checkpoint show: %v", shown)
	}
	f.Run(2, "checkpoint", "delete") // needs confirmation, and there is no terminal
	var deleted struct {
		Name    string
		Deleted bool
	}
	if err := json.Unmarshal([]byte(f.Run(0, "checkpoint", "delete", "--yes", "--json")), &deleted); err != nil || deleted.Name != shown["name"] || !deleted.Deleted {
		t.Errorf("checkpoint delete: %+v, %v", deleted, err)
	}
	if out := f.Run(0, "checkpoint", "show"); !strings.Contains(out, "no checkpoint has been saved") {
		t.Errorf("after delete: %s", out)
	}
}

// checkpoint show retries while the broker is unreachable, as it is just after a restart.
func TestCheckpointShowWaitsForBroker(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
	f.DeliverAndStop(10)
	proxy, err := faultproxy.Listen(harness.FreeAddr(t), harness.Brokers(t)[0])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Close)
	proxy.Refuse()
	c := f.Command("OUTBOXD_KAFKA_BROKERS=" + proxy.Addr())
	c.Args = []string{"checkpoint", "show"}
	p := harness.Start(t, c)
	harness.Eventually(t, "the command retries", func() bool { return proxy.Connects() > 1 })
	proxy.Heal()
	if code := p.Wait(t); code != 0 || !strings.Contains(p.Stdout(), "position") {
		t.Errorf("exit code %d: %s", code, p.Stdout()+p.Log())
	}
}

// The checkpoint moves to another topic, to a file and back without duplicates. MySQL has no slot that could hide a
// failed copy.
func TestCheckpointCopyMovesBetweenStores(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Debezium}).WithTopics()
	topic := harness.Unique("copied-")
	harness.DeleteTopicsLater(t, topic)
	first := f.Env["OUTBOXD_CHECKPOINT"]
	stores := []string{first, "kafka:" + topic, "file:copied.checkpoint", first}
	for i, store := range stores {
		f.Env["OUTBOXD_CHECKPOINT"] = store
		p := f.StartActive()
		f.Commit(100)
		f.WaitDelivered()
		if i == len(stores)-1 {
			f.Finish(p, "checkpoint copied", 0)
			return
		}
		next := stores[i+1]
		if out := f.Run(2, "checkpoint", "copy", "--to", next); strings.Contains(out, "Copied") {
			t.Errorf("copy succeeded while an instance was running: %s", out)
		}
		p.Stop(t)
		f.Commit(50)
		args := []string{"checkpoint", "copy", "--to", next}
		if next == first { // the target holds an older position
			f.Run(2, args...)
			args = append(args, "--yes")
		}
		if out := f.Run(0, args...); !strings.Contains(out, next) {
			t.Errorf("copy to %s: %s", next, out)
		}
		if out := f.Run(0, args...); !strings.Contains(out, "already") {
			t.Errorf("second copy to %s: %s", next, out)
		}
	}
}

// Moving to another Kafka cluster goes through a checkpoint file, because a command connects to only one cluster.
// Events committed during the move reach the new cluster, and none is duplicated.
//
//test:tier nightly=postgres
func TestCheckpointCopyMovesToAnotherCluster(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, {Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.DeliverAndStop(100)
		f.Commit(50)
		f.Run(0, "checkpoint", "copy", "--to", "file:moving.checkpoint")
		other, err := kfake.NewCluster(kfake.NumBrokers(1))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(other.Close)
		store := f.Env["OUTBOXD_CHECKPOINT"]
		f.Env["OUTBOXD_KAFKA_BROKERS"], f.Env["OUTBOXD_CHECKPOINT"] = strings.Join(other.ListenAddrs(), ","), "file:moving.checkpoint"
		f.Run(0, "setup", "--yes", "--topics", strings.Join(f.Topics, ","))
		f.Run(0, "checkpoint", "copy", "--to", store)
		f.Env["OUTBOXD_CHECKPOINT"], f.Env["OUTBOXD_START"] = store, "resume"
		p := f.StartActive()
		f.Commit(50)
		harness.Eventually(t, "100 events are delivered to the new cluster", func() bool { n, _ := p.Metric("outboxd_events_delivered_total"); return n == 100 })
		p.Stop(t)
		moved, err := checker.ReadTopics(t.Context(), other.ListenAddrs(), f.Level, f.Topics...)
		if err != nil {
			t.Fatal(err)
		}
		if before := harness.Records(t, f.Topics...); len(before) != 100 || len(moved) != 100 {
			t.Errorf("%d records in the old cluster and %d in the new one, want 100 each", len(before), len(moved))
		}
		seen := map[string]bool{}
		for _, r := range append(moved, harness.Records(t, f.Topics...)...) {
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
//
//test:tier nightly=mysql
func TestCheckpointSetRewindsPosition(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.DeliverAndStop(20)
		show := func() (shown struct{ Position string }) {
			if err := json.Unmarshal([]byte(f.Run(0, "checkpoint", "show", "--json")), &shown); err != nil {
				t.Fatal(err)
			}
			return shown
		}
		position := show().Position
		f.Run(2, "checkpoint", "set", "--to", position) // needs confirmation, and there is no terminal
		f.Run(2, "checkpoint", "set", "--to", "yesterday", "--yes")
		f.Commit(20)
		p := f.StartActive()
		if out := f.Run(2, "checkpoint", "set", "--to", position, "--yes"); out != "" {
			t.Errorf("checkpoint set ran while an instance was running: %s", out)
		}
		f.WaitDelivered()
		p.Stop(t)
		if v.IsPostgres() { // advance the slot past the position
			harness.Eventually(t, "the slot is advanced", func() bool {
				_, err := f.DB.SQL().ExecContext(t.Context(), "SELECT pg_replication_slot_advance(slot_name, pg_current_wal_lsn()) FROM pg_replication_slots WHERE database = current_database()")
				return err == nil
			})
			f.Run(3, "checkpoint", "set", "--to", position, "--yes")
			f.Run(0, "checkpoint", "delete", "--yes")
			position = f.QueryString("SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE database = current_database()")
		}
		if out := f.Run(0, "checkpoint", "set", "--to", position, "--reason", "as a test", "--yes"); !strings.Contains(out, show().Position) {
			t.Errorf("set: %s", out)
		}
		p = f.StartActive()
		f.Commit(20)
		f.Finish(p, "checkpoint set", 20)
	})
}

package checkpoints

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Two connectors that share a checkpoint topic do not affect each other.
func TestConnectorsShareCheckpointTopic(t *testing.T) {
	t.Parallel()
	one := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}).WithName().WithTopics()
	two := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Debezium}).WithName().WithTopics()
	two.Env["OUTBOXD_CHECKPOINT"] = one.Env["OUTBOXD_CHECKPOINT"]
	p, q := one.StartActive(), two.StartActive()
	one.Commit(100)
	two.Commit(100)
	one.WaitDelivered()
	two.WaitDelivered()
	p.Kill()
	q.Stop(t)
	two.Run(0, "checkpoint", "delete", "--yes")
	last := one.StartActive("OUTBOXD_START=resume")
	one.Commit(20)                                                       // these follow the duplicates, so their arrival means that all duplicates have arrived
	one.Finish(last, "shared topic", 100)                                // the kill may duplicate everything committed before it
	two.Finish(two.StartActive(), "shared topic, checkpoint deleted", 0) // resumes from the slot
}

// With the Kafka sink, the checkpoint is stored in Kafka by default.
func TestCheckpointDefaultsToKafka(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithName().WithTopics()
	f.Env["OUTBOXD_CHECKPOINT"], f.Store = "", e2e.InTopic
	f.DeliverAndStop(20)
	f.Env["OUTBOXD_CHECKPOINT"] = "kafka:outboxd.checkpoints"
	if positionRecord(f) == nil {
		t.Error("outboxd.checkpoints has no position record")
	}
	if _, err := os.Stat(filepath.Join(f.Dir, e2e.CheckpointFile)); err == nil {
		t.Error("a checkpoint file was written too")
	}
	p := f.StartActive("OUTBOXD_START=resume")
	f.Commit(20)
	f.Finish(p, "default checkpoint store", 0)
	f.Run(0, "checkpoint", "delete", "--yes")
}

// A topic whose settings could lose the checkpoint is rejected before anything is read.
func TestMisconfiguredCheckpointTopicStopsStartup(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain})
	e2e.RequireExit(t, f.Start("OUTBOXD_AUTO_SETUP=false"), 2, "setup_needed", f.CheckpointTopic(), "cleanup.policy=compact")
	if harness.TopicExists(t, f.CheckpointTopic()) {
		t.Error("the checkpoint topic was created although auto-setup is off")
	}
	for _, c := range []struct {
		partitions       int32
		policy, wantText string
	}{{1, "delete", "cleanup.policy"}, {3, "compact", "partition"}} {
		topic := harness.NewCheckpointTopic(t)
		harness.CreateTopic(t, topic, c.partitions, map[string]string{"cleanup.policy": c.policy})
		e2e.RequireExit(t, f.Start("OUTBOXD_CHECKPOINT=kafka:"+topic), 2, "config_invalid", topic, c.wantText)
	}
}

// While the checkpoint topic rejects writes, reading stops at the limit of unsaved events. Nothing is lost or
// duplicated when saves succeed again.
func TestReadingStallsWhileCheckpointTopicRejectsSaves(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Binary}).WithTopics().SmallWindow()
	p := f.StartActive()
	f.Commit(50)
	f.WaitDelivered()
	harness.SetTopicConfig(t, f.CheckpointTopic(), "max.message.bytes", "10")
	f.Commit(2 * e2e.MaxDuplicates)
	requireStalledOnSave(f, p, 50)
	harness.SetTopicConfig(t, f.CheckpointTopic(), "max.message.bytes", "")
	f.Finish(p, "saves failed temporarily", 0)
}

// requireStalledOnSave requires that the connector reports failing saves and stops reading. before is the number of
// events delivered before the saves began to fail.
func requireStalledOnSave(f *e2e.Fixture, p *harness.Process, before int) {
	f.T.Helper()
	harness.Eventually(f.T, "/status reports save_error", func() bool { return p.Status()["save_error"] != nil })
	harness.Never(f.T, "more than maxDuplicates events were delivered after the last save", func() bool {
		_, seen := f.Tail.Counts()
		return seen > before+e2e.MaxDuplicates || !p.Running()
	})
	if harness.ExtraCases() { // readiness fails only after a long wait
		p.WaitCode(f.T, "/readyz", 503)
	}
}

// unprivilegedUser returns a user ID that file permissions apply to, and whether it differs from the test's.
func unprivilegedUser() (id uint32, other bool) {
	if os.Getuid() == 0 {
		return 65534, true
	}
	return 0, false
}

// An unwritable checkpoint directory is rejected at startup.
func TestUnwritableCheckpointDirectoryStopsStartup(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres"))
	e2e.RequireExit(t, f.Start("OUTBOXD_CHECKPOINT=file:absent/outboxd.checkpoint"), 2, "config_invalid", "absent")

	file := filepath.Join(f.Dir, "file")
	if err := os.WriteFile(file, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	e2e.RequireExit(t, f.Start("OUTBOXD_CHECKPOINT=file:"+file+"/outboxd.checkpoint"), 2, "config_invalid", file)

	c := f.Command()
	c.User, _ = unprivilegedUser()
	if err := os.Chmod(f.Dir, 0o555); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Chmod(f.Dir, 0o755) })
	e2e.RequireExit(t, harness.Start(t, c), 2, "config_invalid", "OUTBOXD_CHECKPOINT")
}

// When saves start to fail, reading stops at the limit of unsaved events and the connector is not ready. Nothing is
// lost once the directory is writable again.
func TestReadingStallsWhileCheckpointDirectoryIsReadOnly(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics().SmallWindow()
	c := f.Command()
	var other bool
	if c.User, other = unprivilegedUser(); other {
		if err := os.Chown(f.Dir, int(c.User), int(c.User)); err != nil {
			t.Fatal(err)
		}
	}
	p := harness.Start(t, c)
	p.WaitActive(t)
	f.Commit(50)
	f.WaitDelivered()
	if err := os.Chmod(f.Dir, 0o555); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Chmod(f.Dir, 0o755) })
	f.Commit(2 * e2e.MaxDuplicates)
	requireStalledOnSave(f, p, 50)
	if err := os.Chmod(f.Dir, 0o755); err != nil {
		t.Fatal(err)
	}
	f.Finish(p, "checkpoint directory temporarily read-only", 0)
}

func TestImpossibleReplicationFactorStopsStartup(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain})
	f.Env["OUTBOXD_KAFKA_TOPIC_REPLICATION"] = "3"
	for _, command := range []string{"check", "run"} {
		if p := f.RunProcess(2, command); !strings.Contains(p.Stdout()+p.Log(), "OUTBOXD_KAFKA_TOPIC_REPLICATION") {
			t.Fatalf("%s does not name the setting:\n%s%s", command, p.Stdout(), p.Log())
		}
	}
}

//test:tier brokers
func TestPrintedFixShrinksCheckpointSegments(t *testing.T) {
	t.Parallel()
	const warning = "WARN kafka.checkpoint_segments"
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
	harness.CreateTopic(t, f.CheckpointTopic(), 1, map[string]string{"cleanup.policy": "compact", "segment.bytes": "1073741824"})
	f.Paste(e2e.ProblemIn(f.Run(0, "check"), "kafka.checkpoint_segments").Commands...)
	harness.Eventually(t, "the warning is gone", func() bool { return !strings.Contains(f.Run(0, "check"), warning) })
	f.DeliverAndStop(5)
}

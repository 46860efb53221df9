package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// Two connectors that share a checkpoint topic do not affect each other.
func TestConnectorsShareCheckpointTopic(t *testing.T) {
	t.Parallel()
	one := newFixture(t, variant{"mysql", inTopic, harness.Plain}).withName().withTopics()
	two := newFixture(t, variant{"postgres", inTopic, harness.Debezium}).withName().withTopics()
	two.env["OUTBOXD_CHECKPOINT"] = one.env["OUTBOXD_CHECKPOINT"]
	for range 2 {
		p, q := one.startActive(), two.startActive()
		one.commit(100)
		two.commit(100)
		one.waitDelivered()
		two.waitDelivered()
		p.Kill()
		q.Stop(t)
	}
	two.run(0, "checkpoint", "delete", "--yes")
	last := one.startActive("OUTBOXD_START=resume")
	one.commit(20)                                                       // these follow the duplicates, so their arrival means that all duplicates have arrived
	one.finish(last, "shared topic", 100+200)                            // each kill may duplicate everything committed before it
	two.finish(two.startActive(), "shared topic, checkpoint deleted", 0) // resumes from the slot
}

// With the Kafka sink, the checkpoint is stored in Kafka by default.
func TestCheckpointDefaultsToKafka(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("mysql")).withName().withTopics()
	f.env["OUTBOXD_CHECKPOINT"], f.store = "", inTopic
	f.deliverAndStop(20)
	f.env["OUTBOXD_CHECKPOINT"] = "kafka:outboxd.checkpoints"
	if f.positionRecord() == nil {
		t.Error("outboxd.checkpoints has no position record")
	}
	if _, err := os.Stat(filepath.Join(f.dir, checkpointFile)); err == nil {
		t.Error("a checkpoint file was written too")
	}
	p := f.startActive("OUTBOXD_START=resume")
	f.commit(20)
	f.finish(p, "default checkpoint store", 0)
	f.run(0, "checkpoint", "delete", "--yes")
}

// A topic whose settings could lose the checkpoint is rejected before anything is read.
func TestMisconfiguredCheckpointTopicStopsStartup(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name       string
		partitions int32
		policy     string
		wantText   string
	}{
		{"not compacted", 1, "delete", "cleanup.policy"}, {"compacted and deleted", 1, "compact,delete", "cleanup.policy"},
		{"three partitions", 3, "compact", "partition"},
	} {
		t.Run(c.name, func(t *testing.T) {
			eachParallel(t, bothSources(1), func(t *testing.T, v variant) {
				v.store = inTopic
				f := newFixture(t, v)
				harness.CreateTopic(t, f.checkpointTopic(), c.partitions, map[string]string{"cleanup.policy": c.policy})
				requireExit(t, f.start(), 2, "config_invalid", f.checkpointTopic(), c.wantText)
			})
		})
	}
	t.Run("missing, with auto-setup off", func(t *testing.T) {
		t.Parallel()
		f := newFixture(t, variant{"mysql", inTopic, harness.Plain})
		requireExit(t, f.start("OUTBOXD_AUTO_SETUP=false"), 2, "setup_needed", f.checkpointTopic(), "cleanup.policy=compact")
		if harness.TopicExists(t, f.checkpointTopic()) {
			t.Error("the checkpoint topic was created")
		}
	})
}

// While the checkpoint topic rejects writes, reading stops at the limit of unsaved events. Nothing is lost or
// duplicated when saves succeed again.
func TestReadingStallsWhileCheckpointTopicRejectsSaves(t *testing.T) {
	eachParallel(t, bothSources(1), func(t *testing.T, v variant) {
		v.store = inTopic
		f := newFixture(t, v).withTopics().smallWindow()
		p := f.startActive()
		f.commit(50)
		f.waitDelivered()
		harness.SetTopicConfig(t, f.checkpointTopic(), "max.message.bytes", "10")
		f.commit(2000)
		f.requireStalledOnSave(p, 50)
		harness.SetTopicConfig(t, f.checkpointTopic(), "max.message.bytes", "")
		f.finish(p, "saves failed temporarily", 0)
	})
}

// requireStalledOnSave requires that the connector reports failing saves and stops reading. before is the number of
// events delivered before the saves began to fail.
func (f *fixture) requireStalledOnSave(p *harness.Process, before int) {
	f.t.Helper()
	harness.Eventually(f.t, "/status reports save_error", func() bool { return p.Status()["save_error"] != nil })
	harness.Never(f.t, "more than maxDuplicates events were delivered after the last save", func() bool {
		_, seen := f.tail.Counts()
		return seen > before+maxDuplicates || !p.Running()
	})
	if harness.Long() {
		p.WaitCode(f.t, "/readyz", 503)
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
	f := newFixture(t, on("postgres"))
	requireExit(t, f.start("OUTBOXD_CHECKPOINT=file:absent/outboxd.checkpoint"), 2, "config_invalid", "absent")

	file := filepath.Join(f.dir, "file")
	if err := os.WriteFile(file, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	requireExit(t, f.start("OUTBOXD_CHECKPOINT=file:"+file+"/outboxd.checkpoint"), 2, "config_invalid", file)

	c := f.command()
	c.User, _ = unprivilegedUser()
	if err := os.Chmod(f.dir, 0o555); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Chmod(f.dir, 0o755) })
	requireExit(t, harness.Start(t, c), 2, "config_invalid", "OUTBOXD_CHECKPOINT")
}

// When saves start to fail, reading stops at the limit of unsaved events and the connector is not ready. Nothing is
// lost once the directory is writable again.
func TestReadingStallsWhileCheckpointDirectoryIsReadOnly(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics().smallWindow()
	c := f.command()
	var other bool
	if c.User, other = unprivilegedUser(); other {
		if err := os.Chown(f.dir, int(c.User), int(c.User)); err != nil {
			t.Fatal(err)
		}
	}
	p := harness.Start(t, c)
	p.WaitActive(t)
	f.commit(50)
	f.waitDelivered()
	if err := os.Chmod(f.dir, 0o555); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Chmod(f.dir, 0o755) })
	f.commit(2000)
	f.requireStalledOnSave(p, 50)
	if err := os.Chmod(f.dir, 0o755); err != nil {
		t.Fatal(err)
	}
	f.finish(p, "checkpoint directory temporarily read-only", 0)
}

func TestImpossibleReplicationFactorStopsStartup(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain})
	f.env["OUTBOXD_KAFKA_TOPIC_REPLICATION"] = "3"
	for _, command := range []string{"check", "run"} {
		if p := f.runProcess(2, command); !strings.Contains(p.Stdout()+p.Log(), "OUTBOXD_KAFKA_TOPIC_REPLICATION") {
			t.Fatalf("%s does not name the setting:\n%s%s", command, p.Stdout(), p.Log())
		}
	}
}

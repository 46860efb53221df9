package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
)

// A corrupt checkpoint file is an error. The connector must not fall back to an older position or to the current one.
func TestCorruptCheckpointFileStopsStartup(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.deliverAndStop(100)
	path := filepath.Join(f.dir, checkpointFile)
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	f.commit(100)
	digit := bytes.IndexAny(good, "123456789")
	altered := bytes.Clone(good)
	altered[digit] ^= 1
	for name, content := range map[string][]byte{
		"empty": {}, "NULs": make([]byte, len(good)), "half": good[:len(good)/2], "altered": altered,
		"another version": bytes.Replace(good, []byte(`"version":1`), []byte(`"version":99`), 1),
		"not JSON":        []byte("0/16B3748\n"), "an empty object": []byte("{}"),
	} {
		if err := os.WriteFile(path, content, 0o644); err != nil {
			t.Fatal(err)
		}
		t.Logf("checkpoint: %s", name)
		requireExit(t, f.start(), 3, "checkpoint_unreadable", "outboxd.checkpoint")
		if left, err := os.ReadFile(path); err != nil || !bytes.Equal(left, content) {
			t.Errorf("%s: the corrupt file was modified", name)
		}
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(path, 0o755); err != nil {
		t.Fatal(err)
	}
	requireExit(t, f.start(), 3, "checkpoint_unreadable", "outboxd.checkpoint")
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, good, 0o644); err != nil {
		t.Fatal(err)
	}
	f.finish(f.startActive(), "corrupt checkpoint restored", 0)
}

// A corrupt record in the checkpoint topic is an error too.
func TestCorruptCheckpointRecordStopsStartup(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"mysql", inTopic, harness.Plain}).withName().withTopics()
	f.deliverAndStop(100)
	f.commit(100)
	good := f.positionRecord()
	for name, value := range map[string][]byte{
		"empty": {}, "half": good[:len(good)/2], "not JSON": []byte("binlog.000001:4"), "an empty object": []byte("{}"),
		"another version": bytes.Replace(good, []byte(`"version":1`), []byte(`"version":99`), 1),
		"altered":         bytes.Replace(good, []byte("pos="), []byte("pos=1"), 1),
	} {
		harness.Produce(t, f.checkpointTopic(), f.recordKey("place"), value)
		t.Logf("checkpoint: %s", name)
		requireExit(t, f.start(), 3, "checkpoint_unreadable", f.checkpointTopic())
		if left := f.positionRecord(); !bytes.Equal(left, value) {
			t.Errorf("%s: the corrupt record was replaced", name)
		}
	}
	harness.Produce(t, f.checkpointTopic(), f.recordKey("place"), good)
	f.finish(f.startActive(), "corrupt checkpoint record restored", 0)
}

// withName gives the connector a unique name, which recordKey needs.
func (f *fixture) withName() *fixture {
	f.env["OUTBOXD_NAME"] = harness.Unique("shop-")
	return f
}

// recordKey returns the key of one of the connector's records in the checkpoint topic.
func (f *fixture) recordKey(kind string) string { return f.env["OUTBOXD_NAME"] + "/" + kind }

// positionRecord returns the value of the connector's latest position record.
func (f *fixture) positionRecord() (value []byte) {
	f.t.Helper()
	for _, r := range harness.Records(f.t, f.checkpointTopic()) {
		if string(r.Key) == f.recordKey("place") {
			value = r.Value
		}
	}
	return value
}

// The position record is gone but the initialization marker remains. Events committed in the meantime may be lost, so
// no start mode continues until the checkpoint is deleted.
func TestMissingPositionRecordStopsStartup(t *testing.T) {
	var variants []variant
	for _, v := range allDatabases(0) {
		v.store = inTopic
		variants = append(variants, v)
	}
	eachParallel(t, variants, func(t *testing.T, v variant) {
		f := newFixture(t, v).withName().withTopics()
		f.deliverAndStop(50)
		harness.Produce(t, f.checkpointTopic(), f.recordKey("place"), nil)
		f.commit(50)
		f.requirePositionLost(f.checkpointTopic(), "outboxd checkpoint delete")
		f.run(3, "checkpoint", "show")
		f.run(0, "checkpoint", "delete", "--yes")
		if out := f.run(0, "checkpoint", "show"); !strings.Contains(out, "nothing was ever saved") {
			t.Errorf("after delete: %s", out)
		}
		if v.isPostgres() { // the slot still has the position
			f.finish(f.startActive(), "position record lost, checkpoint deleted", 50)
			return
		}
		requireExit(t, f.start("OUTBOXD_START=resume"), 3, "position_lost")
		requireExit(t, f.start(), 2, "start_choice_needed")
	})
}

// If the checkpoint's volume or topic is deleted but the slot remains, nothing is lost.
func TestPostgresResumesFromSlotWithoutCheckpoint(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), {"postgres", inTopic, harness.Debezium}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(100)
		f.commit(100)
		f.deleteCheckpoint()
		f.finish(f.startActive(), "checkpoint deleted", 100)
	})
}

// MySQL keeps no state for a connector, so a deleted checkpoint looks like a first start. OUTBOXD_START=resume fails,
// auto fails while the table has rows, and now skips the unread events.
func TestMySQLNeedsStartChoiceWithoutCheckpoint(t *testing.T) {
	eachParallel(t, variantsOn(0, "mysql", "mariadb"), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(50)
		delivered := f.committedEvents()
		f.commit(50)
		skipped := without(f.committedEvents(), delivered)
		f.deleteCheckpoint()
		requireExit(t, f.start("OUTBOXD_START=resume"), 3, "position_lost")
		requireExit(t, f.start("OUTBOXD_START=auto"), 2, "start_choice_needed")
		requireExit(t, f.start("OUTBOXD_START=resume"), 3, "position_lost")
		p := f.startActive("OUTBOXD_START=now")
		f.commit(50)
		f.tail.WaitEvents(t, 100)
		p.Stop(t)
		checker.Require(t, f.compare("checkpoint deleted and started at now", without(f.committedEvents(), skipped)), 0)
	})
}

func (f *fixture) deleteCheckpoint() {
	f.t.Helper()
	if f.store == inTopic {
		harness.DeleteTopic(f.t, f.checkpointTopic())
		return
	}
	if err := os.Remove(filepath.Join(f.dir, checkpointFile)); err != nil {
		f.t.Fatal(err)
	}
}

// The connector does not resume from the checkpoint of another server or another connector.
func TestForeignCheckpointStopsStartup(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		from  variant
		to    string
		texts []string
	}{
		{variant{"postgres", inFile, harness.Plain}, "postgres-timestamps", []string{"foreign", "server"}},
		{variant{"mysql", inTopic, harness.Plain}, "mysql-nogtid", []string{"diverged", "server", "OUTBOXD_NAME"}},
		{variant{"mysql", inFile, harness.Debezium}, "mariadb", []string{"foreign", "server", "OUTBOXD_NAME"}},
		{variant{"mysql-nogtid", inTopic, harness.Binary}, "mysql", []string{"foreign", "server", "OUTBOXD_NAME"}},
		{variant{"mariadb-defaults", inTopic, harness.Plain}, "mariadb", []string{"foreign", "server", "OUTBOXD_NAME"}},
		{variant{"mariadb", inFile, harness.Plain}, "mariadb-defaults", []string{"foreign", "server", "OUTBOXD_NAME"}},
		{variant{"postgres", inTopic, harness.Plain}, "mysql", []string{"foreign", "kind of database", "OUTBOXD_NAME"}},
		{variant{"mysql", inTopic, harness.Plain}, "postgres", []string{"foreign", "kind of database", "OUTBOXD_NAME"}},
	} {
		t.Run(c.from.String()+" to "+c.to, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, c.from).withName().withTopics()
			f.deliverAndStop(10)
			other := harness.NewDatabase(t, c.to)
			other.CreateOutbox(t, harness.Plain)
			requireExit(t, f.start("OUTBOXD_SOURCE_URL="+other.URL("cdc")), 3, c.texts...)
			f.finish(f.startActive(), "after rejecting another server's checkpoint", 0)
		})
	}
	t.Run("another connector's file", func(t *testing.T) {
		t.Parallel()
		f := newFixture(t, on("mariadb")).withName().withTopics()
		f.deliverAndStop(10)
		requireExit(t, f.start("OUTBOXD_NAME=another"), 3, "foreign", "another")
		f.finish(f.startActive(), "after rejecting another connector's checkpoint", 0)
	})
	t.Run("another database of the server", func(t *testing.T) {
		t.Parallel()
		f := newFixture(t, on("postgres")).withName().withTopics()
		f.deliverAndStop(10)
		sibling := harness.NewDatabase(t, "postgres")
		sibling.CreateOutbox(t, harness.Plain)
		p := f.start("OUTBOXD_SOURCE_URL=" + sibling.URL("cdc"))
		if code := p.Wait(t); code != 2 && code != 3 {
			t.Errorf("another database of the same server: exit code %d, want 2 or 3", code)
		}
		f.finish(f.startActive(), "after rejecting another database's checkpoint", 0)
	})
}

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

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
func TestCheckpointDamaged(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	s.once(100)
	path := filepath.Join(s.dir, checkpointFile)
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	s.commit(100)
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
		requireExit(t, s.start(), 3, "checkpoint_unreadable", "outboxd.checkpoint")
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
	requireExit(t, s.start(), 3, "checkpoint_unreadable", "outboxd.checkpoint")
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, good, 0o644); err != nil {
		t.Fatal(err)
	}
	s.finish(s.startActive(), "corrupt checkpoint restored", 0)
}

// A corrupt record in the checkpoint topic is an error too.
func TestCheckpointRecordDamaged(t *testing.T) {
	t.Parallel()
	s := newFixture(t, variant{"mysql", inTopic, harness.Plain}).named().withTopics()
	s.once(100)
	s.commit(100)
	good := s.placeRecord()
	for name, value := range map[string][]byte{
		"empty": {}, "half": good[:len(good)/2], "not JSON": []byte("binlog.000001:4"), "an empty object": []byte("{}"),
		"another version": bytes.Replace(good, []byte(`"version":1`), []byte(`"version":99`), 1),
		"altered":         bytes.Replace(good, []byte("pos="), []byte("pos=1"), 1),
	} {
		harness.Produce(t, s.checkpointTopic(), s.key("place"), value)
		t.Logf("checkpoint: %s", name)
		requireExit(t, s.start(), 3, "checkpoint_unreadable", s.checkpointTopic())
		if left := s.placeRecord(); !bytes.Equal(left, value) {
			t.Errorf("%s: the corrupt record was replaced", name)
		}
	}
	harness.Produce(t, s.checkpointTopic(), s.key("place"), good)
	s.finish(s.startActive(), "corrupt checkpoint record restored", 0)
}

// withName gives the connector a unique name, which recordKey needs.
func (s *fixture) named() *fixture {
	s.env["OUTBOXD_NAME"] = harness.Unique("shop-")
	return s
}

// recordKey returns the key of one of the connector's records in the checkpoint topic.
func (s *fixture) key(kind string) string { return s.env["OUTBOXD_NAME"] + "/" + kind }

// positionRecord returns the value of the connector's latest position record.
func (s *fixture) placeRecord() (value []byte) {
	s.t.Helper()
	for _, r := range harness.Records(s.t, s.checkpointTopic()) {
		if string(r.Key) == s.key("place") {
			value = r.Value
		}
	}
	return value
}

// The position record is gone but the initialization marker remains. Events committed in the meantime may be lost, so
// no start mode continues until the checkpoint is deleted.
func TestCheckpointRecordLost(t *testing.T) {
	var stages []variant
	for _, at := range allDatabases(0) {
		at.store = inTopic
		stages = append(stages, at)
	}
	eachParallel(t, stages, func(t *testing.T, at variant) {
		s := newFixture(t, at).named().withTopics()
		s.once(50)
		harness.Produce(t, s.checkpointTopic(), s.key("place"), nil)
		s.commit(50)
		s.lost(s.checkpointTopic(), "outboxd checkpoint delete")
		s.run(3, "checkpoint", "show")
		s.run(0, "checkpoint", "delete", "--yes")
		if out := s.run(0, "checkpoint", "show"); !strings.Contains(out, "nothing was ever saved") {
			t.Errorf("after delete: %s", out)
		}
		if at.isPostgres() { // the slot still has the position
			s.finish(s.startActive(), "position record lost, checkpoint deleted", 50)
			return
		}
		requireExit(t, s.start("OUTBOXD_START=resume"), 3, "position_lost")
		requireExit(t, s.start(), 2, "start_choice_needed")
	})
}

// If the checkpoint's volume or topic is deleted but the slot remains, nothing is lost.
func TestCheckpointDeleted(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), {"postgres", inTopic, harness.Debezium}}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		s.once(100)
		s.commit(100)
		s.deleteCheckpoint()
		s.finish(s.startActive(), "checkpoint deleted", 100)
	})
}

// MySQL keeps no state for a connector, so a deleted checkpoint looks like a first start. OUTBOXD_START=resume fails,
// auto fails while the table has rows, and now skips the unread events.
func TestCheckpointDeletedLeavesNoTrace(t *testing.T) {
	eachParallel(t, variantsOn(0, "mysql", "mariadb"), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		s.once(50)
		delivered := s.committedEvents()
		s.commit(50)
		jumped := without(s.committedEvents(), delivered)
		s.deleteCheckpoint()
		requireExit(t, s.start("OUTBOXD_START=resume"), 3, "position_lost")
		requireExit(t, s.start("OUTBOXD_START=auto"), 2, "start_choice_needed")
		requireExit(t, s.start("OUTBOXD_START=resume"), 3, "position_lost")
		p := s.startActive("OUTBOXD_START=now")
		s.commit(50)
		s.tail.WaitEvents(t, 100)
		p.Stop(t)
		checker.Require(t, s.compare("checkpoint deleted and started at now", without(s.committedEvents(), jumped)), 0)
	})
}

func (s *fixture) deleteCheckpoint() {
	s.t.Helper()
	if s.store == inTopic {
		harness.DeleteTopic(s.t, s.checkpointTopic())
		return
	}
	if err := os.Remove(filepath.Join(s.dir, checkpointFile)); err != nil {
		s.t.Fatal(err)
	}
}

// The connector does not resume from the checkpoint of another server or another connector.
func TestCheckpointForeign(t *testing.T) {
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
			s := newFixture(t, c.from).named().withTopics()
			s.once(10)
			other := harness.NewDatabase(t, c.to)
			other.CreateOutbox(t, harness.Plain)
			requireExit(t, s.start("OUTBOXD_SOURCE_URL="+other.URL("cdc")), 3, c.texts...)
			s.finish(s.startActive(), "after rejecting another server's checkpoint", 0)
		})
	}
	t.Run("another connector's file", func(t *testing.T) {
		t.Parallel()
		s := newFixture(t, on("mariadb")).named().withTopics()
		s.once(10)
		requireExit(t, s.start("OUTBOXD_NAME=another"), 3, "foreign", "another")
		s.finish(s.startActive(), "after rejecting another connector's checkpoint", 0)
	})
	t.Run("another database of the server", func(t *testing.T) {
		t.Parallel()
		s := newFixture(t, on("postgres")).named().withTopics()
		s.once(10)
		sibling := harness.NewDatabase(t, "postgres")
		sibling.CreateOutbox(t, harness.Plain)
		p := s.start("OUTBOXD_SOURCE_URL=" + sibling.URL("cdc"))
		if code := p.Wait(t); code != 2 && code != 3 {
			t.Errorf("another database of the same server: exit code %d, want 2 or 3", code)
		}
		s.finish(s.startActive(), "after rejecting another database's checkpoint", 0)
	})
}

// Two connectors that share a checkpoint topic do not affect each other.
func TestCheckpointTopicShared(t *testing.T) {
	t.Parallel()
	one := newFixture(t, variant{"mysql", inTopic, harness.Plain}).named().withTopics()
	two := newFixture(t, variant{"postgres", inTopic, harness.Debezium}).named().withTopics()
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
func TestCheckpointByDefault(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("mysql")).named().withTopics()
	s.env["OUTBOXD_CHECKPOINT"], s.store = "", inTopic
	s.once(20)
	s.env["OUTBOXD_CHECKPOINT"] = "kafka:outboxd.checkpoints"
	if s.placeRecord() == nil {
		t.Error("outboxd.checkpoints has no position record")
	}
	if _, err := os.Stat(filepath.Join(s.dir, checkpointFile)); err == nil {
		t.Error("a checkpoint file was written too")
	}
	p := s.startActive("OUTBOXD_START=resume")
	s.commit(20)
	s.finish(p, "default checkpoint store", 0)
	s.run(0, "checkpoint", "delete", "--yes")
}

// A topic whose settings could lose the checkpoint is rejected before anything is read.
func TestCheckpointTopicUnfit(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name       string
		partitions int32
		policy     string
		says       string
	}{
		{"not compacted", 1, "delete", "cleanup.policy"}, {"compacted and deleted", 1, "compact,delete", "cleanup.policy"},
		{"three partitions", 3, "compact", "partition"},
	} {
		t.Run(c.name, func(t *testing.T) {
			eachParallel(t, bothSources(1), func(t *testing.T, at variant) {
				at.store = inTopic
				s := newFixture(t, at)
				harness.CreateTopic(t, s.checkpointTopic(), c.partitions, map[string]string{"cleanup.policy": c.policy})
				requireExit(t, s.start(), 2, "config_invalid", s.checkpointTopic(), c.says)
			})
		})
	}
	t.Run("missing, with auto-setup off", func(t *testing.T) {
		t.Parallel()
		s := newFixture(t, variant{"mysql", inTopic, harness.Plain})
		requireExit(t, s.start("OUTBOXD_AUTO_SETUP=false"), 2, "setup_needed", s.checkpointTopic(), "cleanup.policy=compact")
		if harness.TopicExists(t, s.checkpointTopic()) {
			t.Error("the checkpoint topic was created")
		}
	})
}

// While the checkpoint topic rejects writes, reading stops at the limit of unsaved events. Nothing is lost or
// duplicated when saves succeed again.
func TestCheckpointTopicTakesNoSaves(t *testing.T) {
	eachParallel(t, bothSources(1), func(t *testing.T, at variant) {
		at.store = inTopic
		s := newFixture(t, at).withTopics().smallWindow()
		p := s.startActive()
		s.commit(50)
		s.waitDelivered()
		harness.SetTopicConfig(t, s.checkpointTopic(), "max.message.bytes", "10")
		s.commit(2000)
		s.stuck(p, 50)
		harness.SetTopicConfig(t, s.checkpointTopic(), "max.message.bytes", "")
		s.finish(p, "saves failed temporarily", 0)
	})
}

// requireStalledOnSave requires that the connector reports failing saves and stops reading. before is the number of
// events delivered before the saves began to fail.
func (s *fixture) stuck(p *harness.Process, before int) {
	s.t.Helper()
	harness.Eventually(s.t, "/status reports save_error", func() bool { return p.Status()["save_error"] != nil })
	harness.Never(s.t, "more than maxDuplicates events were delivered after the last save", func() bool {
		_, seen := s.tail.Counts()
		return seen > before+maxDuplicates || !p.Running()
	})
	if harness.Long() {
		p.WaitCode(s.t, "/readyz", 503)
	}
}

// unprivilegedUser returns a user ID that file permissions apply to, and whether it differs from the test's.
func nobody() (id uint32, other bool) {
	if os.Getuid() == 0 {
		return 65534, true
	}
	return 0, false
}

// An unwritable checkpoint directory is rejected at startup.
func TestCheckpointFolderUnusable(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres"))
	requireExit(t, s.start("OUTBOXD_CHECKPOINT=file:absent/outboxd.checkpoint"), 2, "config_invalid", "absent")

	file := filepath.Join(s.dir, "file")
	if err := os.WriteFile(file, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	requireExit(t, s.start("OUTBOXD_CHECKPOINT=file:"+file+"/outboxd.checkpoint"), 2, "config_invalid", file)

	c := s.command()
	c.User, _ = nobody()
	if err := os.Chmod(s.dir, 0o555); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Chmod(s.dir, 0o755) })
	requireExit(t, harness.Start(t, c), 2, "config_invalid", "OUTBOXD_CHECKPOINT")
}

// When saves start to fail, reading stops at the limit of unsaved events and the connector is not ready. Nothing is
// lost once the directory is writable again.
func TestCheckpointFolderTurnsReadOnly(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics().smallWindow()
	c := s.command()
	var other bool
	if c.User, other = nobody(); other {
		if err := os.Chown(s.dir, int(c.User), int(c.User)); err != nil {
			t.Fatal(err)
		}
	}
	p := harness.Start(t, c)
	p.WaitActive(t)
	s.commit(50)
	s.waitDelivered()
	if err := os.Chmod(s.dir, 0o555); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Chmod(s.dir, 0o755) })
	s.commit(2000)
	s.stuck(p, 50)
	if err := os.Chmod(s.dir, 0o755); err != nil {
		t.Fatal(err)
	}
	s.finish(p, "checkpoint directory temporarily read-only", 0)
}

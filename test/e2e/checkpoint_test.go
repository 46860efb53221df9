package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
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
//
//test:tier core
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
		f.requirePositionLost(f.checkpointTopic(), "outboxd recover", "outboxd checkpoint delete")
		f.run(3, "checkpoint", "show")
		f.run(0, "checkpoint", "delete", "--yes")
		if out := f.run(0, "checkpoint", "show"); !strings.Contains(out, "no checkpoint has been saved") {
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

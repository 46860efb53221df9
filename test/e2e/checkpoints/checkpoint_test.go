package checkpoints

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A corrupt checkpoint file is an error. The connector must not fall back to an older position or to the current one.
// The file store's own tests cover the kinds of damage.
func TestCorruptCheckpointFileStopsStartup(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.DeliverAndStop(100)
	path := filepath.Join(f.Dir, e2e.CheckpointFile)
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	f.Commit(100)
	digit := bytes.IndexAny(good, "123456789")
	altered := bytes.Clone(good)
	altered[digit] ^= 1
	for name, content := range map[string][]byte{"empty": {}, "altered": altered} {
		if err := os.WriteFile(path, content, 0o644); err != nil {
			t.Fatal(err)
		}
		t.Logf("checkpoint: %s", name)
		e2e.RequireExit(t, f.Start(), 3, "checkpoint_unreadable", "outboxd.checkpoint")
		if left, err := os.ReadFile(path); err != nil || !bytes.Equal(left, content) {
			t.Errorf("%s: the corrupt file was modified", name)
		}
	}
	if err := os.WriteFile(path, good, 0o644); err != nil {
		t.Fatal(err)
	}
	f.Finish(f.StartActive(), "corrupt checkpoint restored", 0)
}

// A corrupt record in the checkpoint topic is an error too.
//
//test:tier core
func TestCorruptCheckpointRecordStopsStartup(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}).WithName().WithTopics()
	f.DeliverAndStop(100)
	f.Commit(100)
	good := positionRecord(f)
	for name, value := range map[string][]byte{
		"empty": {}, "half": good[:len(good)/2], "not JSON": []byte("binlog.000001:4"), "an empty object": []byte("{}"),
		"another version": bytes.Replace(good, []byte(`"version":1`), []byte(`"version":99`), 1),
		"altered":         bytes.Replace(good, []byte("pos="), []byte("pos=1"), 1),
	} {
		harness.Produce(t, f.CheckpointTopic(), f.RecordKey("place"), value)
		t.Logf("checkpoint: %s", name)
		e2e.RequireExit(t, f.Start(), 3, "checkpoint_unreadable", f.CheckpointTopic())
		if left := positionRecord(f); !bytes.Equal(left, value) {
			t.Errorf("%s: the corrupt record was replaced", name)
		}
	}
	harness.Produce(t, f.CheckpointTopic(), f.RecordKey("place"), good)
	f.Finish(f.StartActive(), "corrupt checkpoint record restored", 0)
}

// positionRecord returns the value of the connector's latest position record.
func positionRecord(f *e2e.Fixture) (value []byte) {
	f.T.Helper()
	for _, r := range harness.Records(f.T, f.CheckpointTopic()) {
		if string(r.Key) == f.RecordKey("place") {
			value = r.Value
		}
	}
	return value
}

// The position record is gone but the initialization marker remains. Events committed in the meantime may be lost, so
// no start mode continues until the checkpoint is deleted.
//
//test:tier nightly=mysql
func TestMissingPositionRecordStopsStartup(t *testing.T) {
	var variants []e2e.Variant
	for _, v := range e2e.BothSources(0) {
		v.Store = e2e.InTopic
		variants = append(variants, v)
	}
	e2e.EachParallel(t, variants, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithName().WithTopics()
		f.DeliverAndStop(50)
		harness.Produce(t, f.CheckpointTopic(), f.RecordKey("place"), nil)
		f.Commit(50)
		f.RequirePositionLost(f.CheckpointTopic(), "outboxd recover", "outboxd checkpoint delete")
		f.Run(3, "checkpoint", "show")
		f.Run(0, "checkpoint", "delete", "--yes")
		if out := f.Run(0, "checkpoint", "show"); !strings.Contains(out, "no checkpoint has been saved") {
			t.Errorf("after delete: %s", out)
		}
		if v.IsPostgres() { // the slot still has the position
			f.Finish(f.StartActive(), "position record lost, checkpoint deleted", 50)
			return
		}
		e2e.RequireExit(t, f.Start("OUTBOXD_START=resume"), 3, "position_lost")
		e2e.RequireExit(t, f.Start(), 2, "start_choice_needed")
	})
}

// The connector does not resume from the checkpoint of another server or another connector.
//
//test:tier nightly=postgres,mysql,mysql-nogtid,mariadb-defaults
func TestForeignCheckpointStopsStartup(t *testing.T) {
	anotherServer, anotherKind := []string{"foreign", "server", "OUTBOXD_NAME"}, []string{"foreign", "kind of database", "OUTBOXD_NAME"}
	refusals := map[string]map[string][]string{ // by the checkpoint's server, then by the URL's
		"postgres":         {"postgres-timestamps": {"foreign", "server"}, "mysql": anotherKind},
		"mysql":            {"mysql-nogtid": {"diverged", "server", "OUTBOXD_NAME"}, "mariadb": anotherServer, "postgres": anotherKind},
		"mysql-nogtid":     {"mysql": anotherServer},
		"mariadb":          {"mariadb-defaults": anotherServer},
		"mariadb-defaults": {"mariadb": anotherServer},
	}
	variants := append(e2e.WithSharedCheckpoint("mysql", "mysql-nogtid", "mariadb-defaults"), e2e.On("postgres"), e2e.On("mariadb"))
	e2e.EachParallel(t, variants, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithName().WithTopics()
		f.DeliverAndStop(10)
		for service, texts := range refusals[v.Service] {
			t.Logf("the URL leads to %s", service)
			other := harness.NewDatabase(t, service)
			other.CreateOutbox(t, harness.Plain)
			e2e.RequireExit(t, f.Start("OUTBOXD_SOURCE_URL="+other.URL("cdc")), 3, texts...)
		}
		switch v.Service {
		case "mariadb":
			t.Log("another connector's file")
			e2e.RequireExit(t, f.Start("OUTBOXD_NAME=another"), 3, "foreign", "another")
		case "postgres":
			if code := f.Start("OUTBOXD_SOURCE_URL=" + neighbor(f).URL("cdc")).Wait(t); code != 2 && code != 3 {
				t.Errorf("another database of the same server: exit code %d, want 2 or 3", code)
			}
		}
		f.Finish(f.StartActive(), "after rejecting a foreign checkpoint", 0)
	})
}

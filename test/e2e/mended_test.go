package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// fixTests maps each check ID to the test that applies the printed fix and sees the check pass. An empty name means
// that no test can apply the fix.
var mendedBy = map[string]string{
	"pg.reachable": "TestWhatCheckPrintsIsEnough", "pg.replication": "TestWhatCheckPrintsIsEnough", "pg.publication": "TestWhatCheckPrintsIsEnough", "pg.slot": "TestWhatCheckPrintsIsEnough",
	"pg.wal_level": "TestServerSettings", "pg.select": "TestCheckTriesToRead", "pg.tables": "TestCheckIsMended", "pg.first_start": "TestCheckIsMended",
	"pg.synchronous_standbys": "TestServerSettings", "pg.inheritance": "TestCheckIsMended", "pg.patroni": "TestPatroniIsNamed",

	"mysql.reachable": "TestCheckIsMended", "mysql.first_start": "TestCheckIsMended", "mysql.tables": "TestLeastPrivilege", "mysql.replication": "TestLeastPrivilege",
	"mysql.binlog": "TestSettingsAreMended", "mysql.row_metadata": "TestSettingsAreMended", "mysql.row_image": "TestSettingsAreMended",
	"mysql.cluster_hosts": "TestGaleraNodeMissingFromURL", "mysql.galera_gtid": "TestGaleraSettings",
	"mysql.sync_binlog": "TestSettingsAreMended", "mysql.binlog_retention": "TestSettingsAreMended", "mysql.gtid": "TestGTIDModeSteps", "mysql.replica": "TestReplicaWithoutLog",

	"kafka.reachable": "TestCheckIsMended", "kafka.checkpoint_topic": "TestUnfitTopicsAreMended", "kafka.retention": "TestUnfitTopicsAreMended",
	"kafka.topic": "TestCheckIsMended", "kafka.dead_letter_topic": "TestCheckIsMended",
	"kafka.acl.write": "TestPrintedCommandsGiveTheRights", "kafka.acl.checkpoint": "TestPrintedCommandsGiveTheRights", "kafka.acl.dead_letter": "TestPrintedCommandsGiveTheRights",
	"kafka.acl.idempotent_write": "TestPrintedCommandsGiveTheRights", "kafka.transactional_id": "TestPrintedCommandsGiveTheRights",
	"kafka.create_topics": "TestBrokerAutoCreationIsFlagged", "kafka.replication": "TestTopicReplication", "record.timestamp": "TestTimestampZone",
	"kafka.parked_events": "TestMistypedDeadLetterTopic", "kafka.dead_letter_settings": "TestUnreadableDeadLetterSettingsAreFlagged",
	"pg.partitions": "", // the fix is another server version
	"kafka.version": "", // the fix is newer brokers
	"kafka.config":  "", // settings are validated when they are loaded

	"checkpoint.writable": "TestCheckIsMended", "checkpoint.place": "TestCheckIsMended", "table.mapping": "TestCheckIsMended", "record.preview": "TestCheckIsMended",
}

// Every check ID has a test for its fix. The IDs are the string literals of that form in all files that import package
// preflight, at any depth of the repository.
func TestEachCheckHasARepair(t *testing.T) {
	t.Parallel()
	ids := map[string]bool{}
	tests := ""
	root := filepath.Join("..", "..")
	err := filepath.WalkDir(root, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") {
			if err == nil && d.IsDir() && path != root && strings.HasPrefix(d.Name(), ".") {
				return filepath.SkipDir
			}
			return err
		}
		text, err := os.ReadFile(path)
		switch {
		case strings.HasSuffix(path, "_test.go"):
			tests += string(text)
		case strings.Contains(string(text), "outboxd/preflight\""):
			for _, m := range regexp.MustCompile(`"((?:pg|mysql|kafka|checkpoint|table|record)\.[a-z_.]+)"`).FindAllStringSubmatch(string(text), -1) {
				ids[m[1]] = true
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(ids) < 30 {
		t.Errorf("found only %d check IDs in the source, want at least 30", len(ids))
	}
	for id := range ids {
		if name, known := mendedBy[id]; !known || name != "" && !strings.Contains(tests, "func "+name+"(") {
			t.Errorf("fixTests names no existing test for check %s", id)
		}
	}
	for id := range mendedBy {
		if !ids[id] {
			t.Errorf("fixTests lists %s, which is no longer in the source", id)
		}
	}
}

var setting = regexp.MustCompile(`(OUTBOXD_[A-Z_]+)(?:=| to )'?([\w:]+)`)

// The SQL statement, command or setting that check prints fixes the problem when applied verbatim. Where check can only
// give advice, the test case has a function that follows it.
func TestCheckIsMended(t *testing.T) {
	t.Parallel()
	inTopic, inFile := variant{"postgres", inTopic, harness.Plain}, on("postgres")
	set := func(name, value string) func(*fixture) { return func(s *fixture) { s.env[name] = value } }
	row := func(s *fixture) { s.commit(1) }
	first := func(s *fixture) { s.topics = s.topics[:1]; s.types = s.types[:1] }
	for _, c := range []struct {
		id      string
		at      variant
		ail     []func(*fixture)
		printed string // a substring of the expected fix
		mend    func(*fixture)
	}{
		{"pg.first_start", inFile, []func(*fixture){row}, "OUTBOXD_START=snapshot", nil},
		{"pg.first_start", inFile, []func(*fixture){set("OUTBOXD_START", "resume")}, "OUTBOXD_START to auto", nil},
		{"mysql.first_start", on("mysql"), []func(*fixture){row}, "OUTBOXD_START=snapshot", nil},
		{"pg.tables", inFile, []func(*fixture){func(s *fixture) { s.exec("ALTER TABLE outbox SET UNLOGGED") }}, "SET LOGGED", nil},
		{"pg.inheritance", inFile, []func(*fixture){func(s *fixture) { s.exec("CREATE TABLE archived () INHERITS (outbox)") }}, "NO INHERIT", nil},
		{"mysql.reachable", on("mysql"), []func(*fixture){set("OUTBOXD_SOURCE_PASSWORD", "another")}, "OUTBOXD_SOURCE_PASSWORD", set("OUTBOXD_SOURCE_PASSWORD", "")},
		{"kafka.reachable", inFile, []func(*fixture){set("OUTBOXD_KAFKA_TLS", "on")}, "Unset OUTBOXD_KAFKA_TLS", set("OUTBOXD_KAFKA_TLS", "")},
		{"kafka.reachable", inFile, []func(*fixture){set("OUTBOXD_KAFKA_TLS", "on"), set("OUTBOXD_KAFKA_TLS_CA_FILE", "absent.pem")}, "OUTBOXD_KAFKA_TLS_CA_FILE", func(s *fixture) {
			s.env["OUTBOXD_KAFKA_TLS"], s.env["OUTBOXD_KAFKA_TLS_CA_FILE"] = "", ""
		}},
		{"kafka.topic", inFile, []func(*fixture){first, set("OUTBOXD_START", "now"), set("OUTBOXD_COLUMN_PLACEMENT", "retry_count:partition"), func(s *fixture) {
			harness.CreateTopics(s.t, 2, s.topics...)
			s.commit(1)
			s.exec("UPDATE outbox SET retry_count = 4")
		}}, "--partitions 5", nil},
		{"kafka.dead_letter_topic", inTopic, []func(*fixture){func(s *fixture) {
			harness.CreateTopic(s.t, s.parking(), 1, map[string]string{"cleanup.policy": "compact", "retention.ms": "-1"})
		}}, "cleanup.policy=delete", nil},
		{"kafka.dead_letter_topic", inTopic, []func(*fixture){func(s *fixture) {
			harness.CreateTopic(s.t, s.parking(), 1, map[string]string{"retention.ms": "3600000"})
		}}, "retention.ms=-1", nil},
		{"checkpoint.writable", inFile, []func(*fixture){set("OUTBOXD_CHECKPOINT", "file:places/outboxd")}, "Create the folder", func(s *fixture) {
			if err := os.Mkdir(filepath.Join(s.dir, "places"), 0o755); err != nil {
				s.t.Fatal(err)
			}
		}},
		{"checkpoint.place", inFile, []func(*fixture){func(s *fixture) {
			s.withTopics().once(5)
			s.commit(5)
			s.onSlot("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
		}}, "outboxd checkpoint set --to", nil},
		{"checkpoint.place", inTopic, []func(*fixture){func(s *fixture) {
			s.withTopics().once(5)
			s.onSlot("pg_drop_replication_slot(slot_name)")
		}}, "run `outboxd checkpoint delete`, and start with OUTBOXD_START=now", func(s *fixture) {
			s.run(0, "checkpoint", "delete", "--yes")
			s.env["OUTBOXD_START"] = "now"
		}},
		{"table.mapping", on("mysql"), []func(*fixture){func(s *fixture) {
			s.exec("ALTER TABLE outbox DROP COLUMN aggregate_id")
		}}, "OUTBOXD_COLUMN_AGGREGATE_ID", set("OUTBOXD_COLUMN_AGGREGATE_ID", "none")},
		{"record.preview", inFile, []func(*fixture){set("OUTBOXD_START", "now"), row, func(s *fixture) {
			s.exec("ALTER TABLE outbox ALTER COLUMN payload DROP NOT NULL")
			s.exec("UPDATE outbox SET payload = NULL")
		}}, "OUTBOXD_TOMBSTONE_ON_EMPTY to true", nil},
	} {
		t.Run(fmt.Sprintf("%s/%s/%s", c.id, c.at.service, c.printed), func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, c.at)
			for _, ail := range c.ail {
				ail(s)
			}
			fix := s.ails(c.id)
			switch way := setting.FindStringSubmatch(fix); {
			case !strings.Contains(fix, c.printed):
				t.Fatalf("%s: the fix is %q", c.id, fix)
			case c.mend != nil:
				c.mend(s)
			case way != nil:
				s.env[way[1]] = way[2]
			default:
				if _, quoted, is := strings.Cut(fix, "`"); is {
					fix, _, _ = strings.Cut(quoted, "`")
				}
				s.follow(fix)
			}
			// The broker may apply the change with a delay.
			harness.Eventually(t, c.id+" passes", func() bool { return s.ails(c.id) == "" })
		})
	}
}

// checkFix runs check and returns the fix for one check ID, or "" if that check passes.
func (s *fixture) ails(id string) string {
	s.t.Helper()
	p := harness.Start(s.t, s.commandOf("check"))
	p.Wait(s.t)
	lines := strings.Split(p.Stdout(), "\n")
	for i, line := range lines {
		if words := strings.Fields(line); len(words) > 1 && words[1] == id && words[0] != "OK" {
			return strings.TrimPrefix(strings.TrimSpace(lines[i+1]), "fix: ")
		}
	}
	return ""
}

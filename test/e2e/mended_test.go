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
var fixTests = map[string]string{
	"pg.reachable": "TestPrintedFixesCompleteSetup", "pg.replication": "TestPrintedFixesCompleteSetup", "pg.publication": "TestPrintedFixesCompleteSetup", "pg.slot": "TestPrintedFixesCompleteSetup",
	"pg.wal_level": "TestMissingServerSettingsAreReported", "pg.select": "TestCheckReportsMissingSelectPrivilege", "pg.tables": "TestPrintedFixesResolveChecks", "pg.first_start": "TestPrintedFixesResolveChecks",
	"pg.synchronous_standbys": "TestMissingServerSettingsAreReported", "pg.inheritance": "TestPrintedFixesResolveChecks", "pg.patroni": "TestPatroniIsNamed",

	"mysql.reachable": "TestPrintedFixesResolveChecks", "mysql.first_start": "TestPrintedFixesResolveChecks", "mysql.tables": "TestLeastPrivilege", "mysql.replication": "TestLeastPrivilege",
	"mysql.binlog": "TestSettingsAreMended", "mysql.row_metadata": "TestSettingsAreMended", "mysql.row_image": "TestSettingsAreMended",
	"mysql.cluster_hosts": "TestGaleraNodeMissingFromURL", "mysql.galera_gtid": "TestGaleraSettings",
	"mysql.sync_binlog": "TestSettingsAreMended", "mysql.binlog_retention": "TestSettingsAreMended", "mysql.gtid": "TestGTIDModeSteps", "mysql.replica": "TestReplicaWithoutLog",

	"kafka.reachable": "TestPrintedFixesResolveChecks", "kafka.checkpoint_topic": "TestPrintedFixesCorrectTopicSettings", "kafka.retention": "TestPrintedFixesCorrectTopicSettings",
	"kafka.topic": "TestPrintedFixesResolveChecks", "kafka.dead_letter_topic": "TestPrintedFixesResolveChecks",
	"kafka.acl.write": "TestPrintedCommandsGiveTheRights", "kafka.acl.checkpoint": "TestPrintedCommandsGiveTheRights", "kafka.acl.dead_letter": "TestPrintedCommandsGiveTheRights",
	"kafka.acl.idempotent_write": "TestPrintedCommandsGiveTheRights", "kafka.transactional_id": "TestPrintedCommandsGiveTheRights",
	"kafka.create_topics": "TestBrokerAutoCreationIsFlagged", "kafka.replication": "TestTopicReplication", "record.timestamp": "TestTimestampZoneCorrectsLocalTimes",
	"kafka.parked_events": "TestMistypedDeadLetterTopicIsReported", "kafka.dead_letter_settings": "TestUnreadableDeadLetterSettingsAreFlagged",
	"pg.partitions": "", // the fix is another server version
	"kafka.version": "", // the fix is newer brokers
	"kafka.config":  "", // settings are validated when they are loaded

	"checkpoint.writable": "TestPrintedFixesResolveChecks", "checkpoint.place": "TestPrintedFixesResolveChecks", "table.mapping": "TestPrintedFixesResolveChecks", "record.preview": "TestPrintedFixesResolveChecks",
}

// Every check ID has a test for its fix. The IDs are the string literals of that form in all files that import package
// preflight, at any depth of the repository.
func TestEveryCheckHasAFixTest(t *testing.T) {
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
		if name, known := fixTests[id]; !known || name != "" && !strings.Contains(tests, "func "+name+"(") {
			t.Errorf("fixTests names no existing test for check %s", id)
		}
	}
	for id := range fixTests {
		if !ids[id] {
			t.Errorf("fixTests lists %s, which is no longer in the source", id)
		}
	}
}

var suggestedSetting = regexp.MustCompile(`(OUTBOXD_[A-Z_]+)(?:=| to )'?([\w:]+)`)

// The SQL statement, command or setting that check prints fixes the problem when applied verbatim. Where check can only
// give advice, the test case has a function that follows it.
func TestPrintedFixesResolveChecks(t *testing.T) {
	t.Parallel()
	pgTopic, pgFile := variant{"postgres", inTopic, harness.Plain}, on("postgres")
	set := func(name, value string) func(*fixture) { return func(f *fixture) { f.env[name] = value } }
	row := func(f *fixture) { f.commit(1) }
	first := func(f *fixture) { f.topics = f.topics[:1]; f.types = f.types[:1] }
	for _, c := range []struct {
		id      string
		variant variant
		setup   []func(*fixture)
		printed string // a substring of the expected fix
		fix     func(*fixture)
	}{
		{"pg.first_start", pgFile, []func(*fixture){row}, "OUTBOXD_START=snapshot", nil},
		{"pg.first_start", pgFile, []func(*fixture){set("OUTBOXD_START", "resume")}, "OUTBOXD_START to auto", nil},
		{"mysql.first_start", on("mysql"), []func(*fixture){row}, "OUTBOXD_START=snapshot", nil},
		{"pg.tables", pgFile, []func(*fixture){func(f *fixture) { f.exec("ALTER TABLE outbox SET UNLOGGED") }}, "SET LOGGED", nil},
		{"pg.inheritance", pgFile, []func(*fixture){func(f *fixture) { f.exec("CREATE TABLE archived () INHERITS (outbox)") }}, "NO INHERIT", nil},
		{"mysql.reachable", on("mysql"), []func(*fixture){set("OUTBOXD_SOURCE_PASSWORD", "another")}, "OUTBOXD_SOURCE_PASSWORD", set("OUTBOXD_SOURCE_PASSWORD", "")},
		{"kafka.reachable", pgFile, []func(*fixture){set("OUTBOXD_KAFKA_TLS", "on")}, "Unset OUTBOXD_KAFKA_TLS", set("OUTBOXD_KAFKA_TLS", "")},
		{"kafka.reachable", pgFile, []func(*fixture){set("OUTBOXD_KAFKA_TLS", "on"), set("OUTBOXD_KAFKA_TLS_CA_FILE", "absent.pem")}, "OUTBOXD_KAFKA_TLS_CA_FILE", func(f *fixture) {
			f.env["OUTBOXD_KAFKA_TLS"], f.env["OUTBOXD_KAFKA_TLS_CA_FILE"] = "", ""
		}},
		{"kafka.topic", pgFile, []func(*fixture){first, set("OUTBOXD_START", "now"), set("OUTBOXD_COLUMN_PLACEMENT", "retry_count:partition"), func(f *fixture) {
			harness.CreateTopics(f.t, 2, f.topics...)
			f.commit(1)
			f.exec("UPDATE outbox SET retry_count = 4")
		}}, "--partitions 5", nil},
		{"kafka.dead_letter_topic", pgTopic, []func(*fixture){func(f *fixture) {
			harness.CreateTopic(f.t, f.withDeadLetter(), 1, map[string]string{"cleanup.policy": "compact", "retention.ms": "-1"})
		}}, "cleanup.policy=delete", nil},
		{"kafka.dead_letter_topic", pgTopic, []func(*fixture){func(f *fixture) {
			harness.CreateTopic(f.t, f.withDeadLetter(), 1, map[string]string{"retention.ms": "3600000"})
		}}, "retention.ms=-1", nil},
		{"checkpoint.writable", pgFile, []func(*fixture){set("OUTBOXD_CHECKPOINT", "file:places/outboxd")}, "Create the folder", func(f *fixture) {
			if err := os.Mkdir(filepath.Join(f.dir, "places"), 0o755); err != nil {
				f.t.Fatal(err)
			}
		}},
		{"checkpoint.place", pgFile, []func(*fixture){func(f *fixture) {
			f.withTopics().deliverAndStop(5)
			f.commit(5)
			f.callOnSlots("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
		}}, "outboxd checkpoint set --to", nil},
		{"checkpoint.place", pgTopic, []func(*fixture){func(f *fixture) {
			f.withTopics().deliverAndStop(5)
			f.callOnSlots("pg_drop_replication_slot(slot_name)")
		}}, "run `outboxd checkpoint delete`, and start with OUTBOXD_START=now", func(f *fixture) {
			f.run(0, "checkpoint", "delete", "--yes")
			f.env["OUTBOXD_START"] = "now"
		}},
		{"table.mapping", on("mysql"), []func(*fixture){func(f *fixture) {
			f.exec("ALTER TABLE outbox DROP COLUMN aggregate_id")
		}}, "OUTBOXD_COLUMN_AGGREGATE_ID", set("OUTBOXD_COLUMN_AGGREGATE_ID", "none")},
		{"record.preview", pgFile, []func(*fixture){set("OUTBOXD_START", "now"), row, func(f *fixture) {
			f.exec("ALTER TABLE outbox ALTER COLUMN payload DROP NOT NULL")
			f.exec("UPDATE outbox SET payload = NULL")
		}}, "OUTBOXD_TOMBSTONE_ON_EMPTY to true", nil},
	} {
		t.Run(fmt.Sprintf("%s/%s/%s", c.id, c.variant.service, c.printed), func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, c.variant)
			for _, setup := range c.setup {
				setup(f)
			}
			fix := f.checkFix(c.id)
			switch match := suggestedSetting.FindStringSubmatch(fix); {
			case !strings.Contains(fix, c.printed):
				t.Fatalf("%s: the fix is %q", c.id, fix)
			case c.fix != nil:
				c.fix(f)
			case match != nil:
				f.env[match[1]] = match[2]
			default:
				if _, quoted, found := strings.Cut(fix, "`"); found {
					fix, _, _ = strings.Cut(quoted, "`")
				}
				f.applyFix(fix)
			}
			// The broker may apply the change with a delay.
			harness.Eventually(t, c.id+" passes", func() bool { return f.checkFix(c.id) == "" })
		})
	}
}

// checkFix runs check and returns the fix for one check ID, or "" if that check passes.
func (f *fixture) checkFix(id string) string {
	f.t.Helper()
	p := harness.Start(f.t, f.commandWithArgs("check"))
	p.Wait(f.t)
	lines := strings.Split(p.Stdout(), "\n")
	for i, line := range lines {
		if words := strings.Fields(line); len(words) > 1 && words[1] == id && words[0] != "OK" {
			return strings.TrimPrefix(strings.TrimSpace(lines[i+1]), "fix: ")
		}
	}
	return ""
}

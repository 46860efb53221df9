package operations

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
)

// fixTests maps each check ID to the test that applies the printed fix and sees the check pass. An empty name means
// that no test can apply the fix.
var fixTests = map[string]string{
	"pg.reachable": "TestPrintedFixesCompleteSetup", "pg.replication": "TestPrintedFixesCompleteSetup", "pg.publication": "TestPrintedFixesCompleteSetup", "pg.slot": "TestPrintedFixesCompleteSetup",
	"pg.wal_level": "TestMissingServerSettingsAreReported", "pg.select": "TestCheckReportsMissingSelectPrivilege", "pg.tables": "TestPrintedFixesResolveChecks", "pg.first_start": "TestPrintedFixesResolveChecks",
	"pg.synchronous_standbys": "TestMissingServerSettingsAreReported", "pg.inheritance": "TestPrintedFixesResolveChecks", "pg.patroni": "TestPatroniIsDetected",
	"pg.failover": "TestCheckLeadsToTheRecipe", "pg.updates": "TestPrintedStepsAddUpdatesBesideAPair",

	"mysql.reachable": "TestPrintedFixesResolveChecks", "mysql.first_start": "TestPrintedFixesResolveChecks", "mysql.tables": "TestLeastPrivilege", "mysql.replication": "TestLeastPrivilege",
	"mysql.binlog": "TestPrintedFixesCorrectSettings", "mysql.row_metadata": "TestPrintedFixesCorrectSettings", "mysql.row_image": "TestPrintedFixesCorrectSettings",
	"mysql.lease":         "TestPerconaClusterNeedsMasterMode",
	"mysql.cluster_hosts": "TestGaleraNodeMissingFromURL", "mysql.galera_gtid": "TestGaleraSettings",
	"mysql.sync_binlog": "TestPrintedFixesCorrectSettings", "mysql.binlog_retention": "TestPrintedFixesCorrectSettings", "mysql.gtid": "TestCheckpointIsConvertedToGTIDs", "mysql.replica": "TestRejectsReplicaWithoutLogUpdates",

	"kafka.reachable": "TestPrintedFixesResolveChecks", "kafka.checkpoint_topic": "TestPrintedFixesCorrectTopicSettings", "kafka.retention": "TestPrintedFixesCorrectTopicSettings",
	"kafka.topic": "TestPrintedFixesResolveChecks", "kafka.dead_letter_topic": "TestPrintedFixesResolveChecks",
	"kafka.acl.write": "TestPrintedCommandsGrantTheACLs", "kafka.acl.checkpoint": "TestPrintedCommandsGrantTheACLs", "kafka.acl.dead_letter": "TestPrintedCommandsGrantTheACLs",
	"kafka.acl.idempotent_write": "TestPrintedCommandsGrantTheACLs", "kafka.transactional_id": "TestPrintedCommandsGrantTheACLs",
	"kafka.create_topics": "TestOnlyCheckMentionsBrokerAutoCreation", "kafka.replication": "TestCreatedTopicsUseConfiguredReplicationFactor", "record.timestamp": "TestTimestampZoneCorrectsLocalTimes",
	"kafka.checkpoint_segments": "TestPrintedFixShrinksCheckpointSegments", "kafka.parked_events": "TestMistypedDeadLetterTopicIsReported", "kafka.dead_letter_settings": "TestUnreadableDeadLetterSettingsAreFlagged",
	"kafka.finished_letters": "TestPrintedCommandDeletesFinishedLetters",
	"kafka.compression":      "TestCodecOfExistingTopicIsNamed",
	"kafka.partitioner":      "TestPartitionerOfExistingTopicIsNamed",
	"pg.partitions":          "", // the fix is another server version
	"mysql.proxy":            "", // the fix is another address
	"kafka.version":          "", // the fix is newer brokers
	"kafka.config":           "TestCheckPredictsTheStart",

	"pg.wal_limit":   "TestWALLimitIsOneLineWithAWorkingFix",
	"pg.connections": "TestConnectionLimitIsChecked", "mysql.connections": "TestConnectionLimitIsChecked",
	"table.recovery": "TestAutoRecoveryIsPredictedByCheck",
	"table.ids":      "TestRaisedCounterNeedsNoStop",

	"table.tenants": "TestTenantWaitsForItsFix", "table.unconfigured": "TestTenantsReplaceAList",

	"registry.reachable": "TestCheckTestsTheRegistry",

	"pg.visibility": "TestVisibilityRefusals", "mysql.visibility": "TestVisibilityNeedsGTIDs",

	"checkpoint.writable": "TestPrintedFixesResolveChecks", "checkpoint.place": "TestPrintedFixesResolveChecks", "table.mapping": "TestPrintedFixesResolveChecks", "record.preview": "TestPrintedFixesResolveChecks",
	"table.maintenance": "TestCheckPrintsMaintenanceGrants", "table.purge": "TestCheckPrintsMaintenanceGrants", "table.mark": "TestCheckPrintsMaintenanceGrants",
}

// Every check ID has a test for its fix. The IDs are the string literals of that form in all files that import package
// preflight or finding, at any depth of the repository.
func TestEveryCheckHasAFixTest(t *testing.T) {
	t.Parallel()
	ids := map[string]bool{}
	var tests strings.Builder
	err := filepath.WalkDir(e2e.Root, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") {
			if err == nil && d.IsDir() && path != e2e.Root && strings.HasPrefix(d.Name(), ".") {
				return filepath.SkipDir
			}
			return err
		}
		text, err := os.ReadFile(path)
		switch {
		case strings.HasSuffix(path, "_test.go"):
			tests.Write(text)
		case strings.Contains(string(text), "outboxd/preflight\""), strings.Contains(string(text), "contract/finding\""):
			for _, m := range regexp.MustCompile(`"((?:pg|mysql|kafka|checkpoint|table|record|registry)\.[a-z_.]+)"`).FindAllStringSubmatch(string(text), -1) {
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
		if name, known := fixTests[id]; !known || name != "" && !strings.Contains(tests.String(), "func "+name+"(") {
			t.Errorf("fixTests names no existing test for check %s", id)
		}
	}
	for id := range fixTests {
		if !ids[id] {
			t.Errorf("fixTests lists %s, which is no longer in the source", id)
		}
	}
}

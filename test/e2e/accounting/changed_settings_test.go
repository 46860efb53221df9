package accounting

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

const earlierLine = "delivered with earlier settings"

var threeDatabases = []e2e.Variant{e2e.On("postgres"), e2e.On("mysql"), e2e.On("mariadb")}

// usuallyOn returns the given databases, or the rest of the three in a run of the extra cases.
func usuallyOn(services string) []e2e.Variant {
	return slices.DeleteFunc(slices.Clone(threeDatabases), func(v e2e.Variant) bool {
		return !harness.SelectsCase(slices.Contains(strings.Fields(services), v.Service))
	})
}

// renameTopic makes the connector publish to a new topic from its next start on, and the fixture follow it.
func renameTopic(f *e2e.Fixture) {
	f.Topics = []string{harness.Unique("renamed-")}
	f.Env["OUTBOXD_TOPIC"] = f.Topics[0]
	f.WithTopics()
}

// dropKeys gives the empty outbox the shape of Debezium's example, with UUIDs and no use of the creation time.
func dropKeys(f *e2e.Fixture) {
	f.Exec("DROP TABLE outbox")
	const columns = "aggregate_type varchar(99), aggregate_id varchar(99), event_type varchar(99), payload json, created_at varchar(99))"
	if f.IsPostgres() {
		f.Exec("SET ROLE cdc; CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), " + columns + "; RESET ROLE")
	} else {
		f.Exec("CREATE TABLE outbox (id char(36) PRIMARY KEY DEFAULT (uuid()), " + columns)
	}
}

// printedCommand returns the first outboxd command in text that has the given name and some flags.
func printedCommand(t *testing.T, text, name string) string {
	t.Helper()
	command := regexp.MustCompile(`(?m)(?:^\s*|: )outboxd (` + name + ` --.*)`).FindStringSubmatch(text)
	if command == nil {
		t.Fatalf("no %s command in:\n%s", name, text)
	}
	return "outboxd " + command[1]
}

func TestRowsOfAnEarlierTopicStayDelivered(t *testing.T) {
	e2e.EachParallel(t, usuallyOn("mariadb"), func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge().WithTopics()
		f.DeliverOld(30)
		oldSettings := f.CopyWith()
		f.CommitOld("backlog", 2)
		renameTopic(f)
		e2e.RequireText(t, f.RunProcess(1, "verify").Log(), "restart the connector first", true)
		p := f.StartActive()
		f.Tail.WaitEvents(t, 2)

		out := f.Run(0, "verify", "--wait")
		e2e.RequireText(t, out, "30 events "+earlierLine, true)
		e2e.RequireText(t, oldSettings.RunProcess(1, "verify").Log(), "use its environment instead", true)
		oldSettings.RunProcess(2, "purge", "--older-than", "1d", "--from-id", "1", "--yes")
		p.Stop(t)
		f.RequirePurge(2, e2e.RowCounts{"earlier_settings": 30}, "--dry-run")

		f.Paste(printedCommand(t, out, "replay"))
		f.Tail.WaitEvents(t, 32)
		e2e.RequireText(t, f.Run(0, "verify"), earlierLine, false)
		f.RequirePurge(32, e2e.RowCounts{})
	})
}

func TestWorkersPurgeAndMarkRowsOfEarlierSettings(t *testing.T) {
	changes := map[string]func(*e2e.Fixture){
		"topic":  renameTopic,
		"format": func(f *e2e.Fixture) { f.Env["OUTBOXD_PAYLOAD_FORMAT"] = "envelope" },
		"key":    func(f *e2e.Fixture) { f.Env["OUTBOXD_KEY_FORMAT"] = "connect-json" },
		"type": func(f *e2e.Fixture) { // an envelope has text as a string, and JSON as it is
			switch {
			case f.IsPostgres():
				f.Exec("ALTER TABLE outbox ALTER payload TYPE text")
			case f.Service == "mysql":
				f.Exec("ALTER TABLE outbox MODIFY payload text NOT NULL")
			default:
				f.Exec("ALTER TABLE outbox MODIFY payload blob NOT NULL")
			}
		},
	}
	usual := map[string]string{"topic": "postgres", "format": "mariadb", "key": "mysql", "type": "postgres mysql"}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			e2e.EachParallel(t, usuallyOn(usual[name]), func(t *testing.T, v e2e.Variant) {
				f := e2e.NewFixture(t, v).AllowPurge().WithMarking().WithTopics()
				marking := f.Env["OUTBOXD_MARK_DELIVERED"]
				delete(f.Env, "OUTBOXD_MARK_DELIVERED")
				if name == "type" {
					f.Env["OUTBOXD_PAYLOAD_FORMAT"] = "envelope"
				}
				f.DeliverOld(30)
				change(f)

				p := f.StartActive("OUTBOXD_MARK_DELIVERED=" + marking)
				f.CommitOld("later", 1)
				f.WaitAllMarked()
				out := f.Run(0, "verify", "--wait")
				e2e.RequireText(t, out, "30 events "+earlierLine, true)
				p.Stop(t)
				if isMove := name == "topic" || name == "key"; isMove {
					f.Paste(giveUpIn(t, out, 1)...)
				} else {
					giveUpIn(t, out+p.Log(), 0)
				}

				// Today's rows are still held against Kafka.
				f.Exec(`UPDATE outbox SET payload = '{"other": 1}' WHERE aggregate_id = 'later'`)
				if altered := f.Verify(1).Report.Counts["altered"]; altered != 1 {
					t.Errorf("%d rows are altered, want 1", altered)
				}
				p = f.StartActive("OUTBOXD_PURGE_AFTER=1s")
				f.WaitRows(e2e.RowCounts{"later": 1})
				p.WaitLog(t, "some rows are not purged", 1)
				p.Stop(t)
				f.RequireRows("outbox", e2e.RowCounts{"later": 1})
			})
		})
	}
}

func TestUpdateFromBeforeAChangeOfTopicIsNotForgotten(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).AllowPurge().WithTopics()
	p := f.StartActive()
	commitAndErase(f, "emptied")
	f.CommitOld("delivered", 2)
	f.Tail.WaitEvents(t, 3)
	p.Stop(t)
	renameTopic(f)
	f.DeliverOld(1)
	f.Verify(1).RequireCounts(t, "after the change", map[string]int{"altered": 1, "expired": 2})
	f.Paste(giveUpIn(t, f.Run(0, "purge", "--older-than", "1d", "--dry-run"), 1)...)
	f.RequirePurge(0, e2e.RowCounts{"altered": 1})
}

// A lost log must not hide behind a change of the topic, and its recovery must not send the earlier events.
func TestLostLogBesideAChangeOfTopic(t *testing.T) {
	for _, c := range []struct {
		name, service         string
		startBetween, keyless bool
	}{
		{name: "before", service: "postgres"},
		{name: "before", service: "mariadb"},
		{name: "after", service: "mysql", startBetween: true},
		{name: "after, without keys", service: "postgres", startBetween: true, keyless: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			e2e.EachExclusive(t, []e2e.Variant{e2e.On(c.service)}, func(t *testing.T, v e2e.Variant) {
				f := e2e.NewRecoveringFixture(t, v).AllowPurge().WithTopics()
				if c.keyless {
					dropKeys(f)
				}
				f.DeliverOld(2)
				renameTopic(f)
				published := 1
				if c.startBetween {
					f.DeliverOld(1)
					published++
				}
				f.CommitOld("a", 1)
				f.LosePosition()
				f.Verify(1)
				f.RunProcess(3, "purge", "--older-than", "0s", "--yes")

				p := f.StartActive()
				p.WaitLog(t, e2e.RecoveredLine, 1)
				e2e.RequireText(t, f.Run(0, "verify", "--wait"), "2 events "+earlierLine, true)
				p.Stop(t)
				f.RequireRecords(published)
				f.RequirePurge(published, e2e.RowCounts{"earlier_settings": 2}, "--older-than", "0s", "--dry-run")
				if !c.startBetween { // the recovery was the first to use the new topic
					giveUpIn(t, p.Log(), 1)
				}
			})
		})
	}
}

func TestRecoverFillsANewTopicOnRequest(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics()
	f.DeliverOld(3)
	renameTopic(f)
	f.RecoverJSON(0, map[string]int{"fromTable": 3}, "--all-missing")
	f.Run(0, "verify")

	renameTopic(f)
	f.Run(0, "replay", "--since", "2020-01-01", "--yes")
	e2e.RequireText(t, f.Run(0, "verify"), "every row has its record", true)

	renameTopic(f)
	f.StartActive().Stop(t)
	f.RecoverJSON(0, map[string]int{"fromTable": 3}, "--since", "2020-01-01")
	f.RequireRecords(3)
}

//test:tier nightly
func TestMovedConnectorRecoversOnlyItsGap(t *testing.T) {
	t.Parallel()
	oldCluster := harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA")
	harness.Exclusive(t, "kafka")
	newCluster := harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA")
	t.Run("on", func(t *testing.T) { testMovedConnector(t, oldCluster, newCluster) })
}

func testMovedConnector(t *testing.T, oldCluster, newCluster string) {
	t.Helper()
	e2e.EachExclusive(t, usuallyOn("postgres mysql"), func(t *testing.T, v e2e.Variant) {
		harness.Setenv(t, "OUTBOXD_TEST_KAFKA", oldCluster)
		f := e2e.NewRecoveringFixture(t, v).AllowPurge().WithTopics()
		f.DeliverOld(2)

		t.Run("in the new cluster", func(t *testing.T) { // scopes the variable, so that the old topics are cleaned up
			harness.Setenv(t, "OUTBOXD_TEST_KAFKA", newCluster)
			f := f.CopyWith()
			f.T = t
			f.Set("OUTBOXD_KAFKA_BROKERS=" + newCluster)
			f.WithTopics().DeliverOld(2)
			e2e.RequireText(t, f.Reported("table.recovery"), "not in Kafka", false)

			f.CommitOld("a", 1)
			f.LosePosition()
			p := f.StartActive()
			p.WaitLog(t, e2e.RecoveredLine, 1)
			f.Verify(0, "--wait")
			p.Stop(t)
			f.RequireRecords(3)
			f.Paste(giveUpIn(t, f.Run(0, "check"), 1)...)
			f.RequirePurge(5, e2e.RowCounts{})
		})
	})
}

// The records have the payload as a string, so the conversion changes what a row would become. Neither the sampler nor
// purging, which has described the table before, may take that for an update.
func TestConversionToJSONBWhileRunningIsNoUpdate(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.Exec("ALTER TABLE outbox ALTER payload TYPE json")
	p := f.StartActive("OUTBOXD_PURGE_AFTER=1s", "OUTBOXD_PAYLOAD_FORMAT=connect-json")
	f.Exec(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES ('` + f.Types[0] + `', 'a', 'made', '{"seq":1}', '2100-01-01')`)
	f.CommitOld("purged", 1)
	f.WaitRows(e2e.RowCounts{"a": 1})
	f.Exec("ALTER TABLE outbox ALTER payload TYPE jsonb")
	f.Exec("UPDATE outbox SET created_at = '" + e2e.PurgeOld + "'")
	f.WaitRows(e2e.RowCounts{})
	p.Stop(t)
	if n := e2e.CountWarnings(p, alteredWarning) + e2e.CountWarnings(p, "not purged"); n > 0 {
		t.Errorf("%d warnings of altered rows", n)
	}
}

func TestRecoveryToAMistakenTopicLeavesItsRowsMissing(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.DeliverOld(5)
	f.CommitOld("gap", 3)
	f.LosePosition()
	mistaken := f.CopyWith()
	renameTopic(mistaken)
	e2e.RequireText(t, mistaken.RecoverOnOneLine("--yes"), "use its environment", true)

	f.Verify(1).RequireCounts(t, "before a start", map[string]int{"missing": 3})
	f.StartActive().Stop(t)
	purging{Fixture: f}.retain()
	f.Verify(1).RequireCounts(t, "with the connector's topic", map[string]int{"missing": 3, "expired": 5})
	f.RequirePurge(5, e2e.RowCounts{"missing": 3})
	f.RecoverAsAdvised(f.RunProcess(1, "verify")) // some rows and records are gone, so it asks
	f.RequireRecords(3)
	f.RequirePurge(3, e2e.RowCounts{})
}

// Only a list can tell the earlier rows of such a table from the later ones.
//
//test:tier nightly=postgres
func TestConversionWhileRunningInATableWithoutKeys(t *testing.T) {
	e2e.EachParallel(t, postgresAndMySQL, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge().WithTopics()
		dropKeys(f)
		p := f.StartActive("OUTBOXD_PAYLOAD_FORMAT=envelope")
		f.Set("OUTBOXD_PAYLOAD_FORMAT=envelope")
		f.CommitOld("earlier", 5)
		f.Tail.WaitEvents(t, 5)
		if f.IsPostgres() {
			f.Exec("ALTER TABLE outbox ALTER payload TYPE text")
		} else {
			f.Exec("ALTER TABLE outbox MODIFY payload text")
		}
		f.CommitOld("later", 1)
		f.Tail.WaitEvents(t, 6)
		p.Stop(t)

		f.Exec(`UPDATE outbox SET payload = 'other' WHERE aggregate_id = 'later'`)
		f.Verify(1).RequireCounts(t, "after the conversion", map[string]int{"altered": 1})
		f.RequirePurge(5, e2e.RowCounts{"altered": 1}, "--older-than", "0s")
	})
}

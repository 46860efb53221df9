package startup

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// keylessColumns are those of a table that names each event's key and topic in its own way.
const keylessColumns = "id bigint PRIMARY KEY, partition_key varchar(20), kafka_topic varchar(99), payload text"

// insertOrder commits the events of one order, with the ids from first.
func insertOrder(f *e2e.Fixture, table string, first, events int) {
	f.T.Helper()
	rows := make([]string, events)
	for i := range rows {
		rows[i] = fmt.Sprintf("(%d, 'order-7', '%s', '%[1]d')", first+i, f.Topics[0])
	}
	f.Exec("INSERT INTO " + table + " (id, partition_key, kafka_topic, payload) VALUES " + strings.Join(rows, ", "))
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

//test:tier nightly=mariadb
func TestFirstStartAsksForTheKeyTheTopicAndTheStartTogether(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		const events = 12
		f := e2e.NewFixture(t, v).WithTopics()
		recreateOutbox(f, keylessColumns)
		insertOrder(f, "outbox", 1, events)
		f.Set("OUTBOXD_KAFKA_CREATE_TOPICS=true")
		fixes := []string{"OUTBOXD_COLUMN_AGGREGATE_ID=partition_key", "OUTBOXD_TOPIC='{column:kafka_topic}'", "OUTBOXD_START=snapshot"}

		first := f.Start()
		e2e.RequireExit(t, first, 2, "start_choice_needed")
		expect.Contains(t, "the fix", e2e.PrintedFix(t, first, "(?s).+"), fixes...)
		expect.Contains(t, "check", oneLine(f.Run(2, "check")), append(fixes, "FAIL table.mapping")...)

		// Each choice alone refuses the start, and nothing is created.
		f.Set("OUTBOXD_START=snapshot")
		e2e.RequireExit(t, f.Start("OUTBOXD_TOPIC={column:kafka_topic}"), 2, "start_choice_needed", "has no key column")
		e2e.RequireExit(t, f.Start("OUTBOXD_COLUMN_AGGREGATE_ID=none"), 2, "start_choice_needed", "may name the topic")
		e2e.RequireExit(t, f.RunProcess(2, "setup", "--start", "snapshot"), 2, "start_choice_needed", "has no key column")
		if f.IsPostgres() {
			expect.Equal(t, "slots", f.QueryString("SELECT count(*) FROM pg_replication_slots WHERE database = current_database()"), "0")
		}
		f.CopyWith("OUTBOXD_COLUMN_AGGREGATE_ID=none", "OUTBOXD_TOPIC=outbox.event.{aggregate_type}").Run(0, "check")

		p := f.StartActive("OUTBOXD_COLUMN_AGGREGATE_ID=partition_key", "OUTBOXD_TOPIC={column:kafka_topic}")
		f.Tail.WaitRecords(t, events)
		p.Stop(t)
		for i, r := range harness.Records(t, f.Topics[0]) {
			expect.Equal(t, "record", fmt.Sprintf("%s %s", r.Key, r.Value), fmt.Sprint("order-7 ", i+1))
		}
	})
}

// The checkpoint has the table, as after an upgrade, so its consumers know these records.
func TestRunningConnectorNeedsNoChoice(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics().AllowPurge()
	recreateOutbox(f, keylessColumns+", aggregate_type varchar(99) DEFAULT '"+f.Types[0]+"', created_at timestamp DEFAULT now()")
	f.StartActive("OUTBOXD_COLUMN_AGGREGATE_ID=none").Stop(t)

	f.Set("OUTBOXD_KAFKA_CREATE_TOPICS=true")
	f.Run(0, "check")
	p := f.StartActive()
	insertOrder(f, "outbox", 1, 3)
	f.Tail.WaitRecords(t, 3)
	p.Stop(t)
	expect.Contains(t, "log", p.Log(), "may be consumed out of order")
	f.Verify(0)
	f.Run(0, "purge", "--older-than", "1d", "--yes")
	f.Run(0, "teardown", "--yes")
}

//test:tier nightly=postgres,mariadb
func TestAddedTableWithoutAKeyGetsSettingsOfItsOwn(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		v.Store = e2e.InTopic
		f := e2e.NewFixture(t, v).WithTopics().WithName()
		active := f.StartActive()
		createTable(f, "mails", keylessColumns)
		insertOrder(f, "mails", 1, 2)
		f.Set("OUTBOXD_TABLES=outbox,mails")

		report := oneLine(f.Run(2, "check"))
		standby := f.Start()
		line, _ := standby.WaitLog(t, "this standby could not publish", 0)
		standby.Stop(t)
		active.Stop(t)
		refused := f.Start()
		e2e.RequireExit(t, refused, 2, "start_choice_needed")
		alias := e2e.PrintedFix(t, refused, `\w+=mails`)
		prefix := "OUTBOXD_TABLE_" + strings.ToUpper(strings.TrimSuffix(alias, "=mails")) + "_"
		key := prefix + "COLUMN_AGGREGATE_ID=partition_key"
		for what, text := range map[string]string{"check": report, "the standby": line.Text, "the start": e2e.PrintedFix(t, refused, "(?s).+")} {
			expect.Contains(t, what, text, alias, key, "OUTBOXD_START=snapshot")
			expect.Lacks(t, what, text, "OUTBOXD_COLUMN_AGGREGATE_ID=")
		}

		p := f.StartActive("OUTBOXD_TABLES=outbox,"+alias, key, prefix+"TOPIC="+f.Topics[0], "OUTBOXD_START=snapshot")
		f.CommitEvent("customer-1", 10)
		f.WaitKey("order-7")
		f.WaitKey("customer-1")
		p.Stop(t)
	})
}

// The choice is made once for a pattern. A tenant that appears later follows it.
//
//test:tier nightly=mysql
func TestPatternAsksForTheKeyOnlyAtItsFirstStart(t *testing.T) {
	e2e.EachParallel(t, e2e.BothSources(0), func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics().WithName()
		f.Set("OUTBOXD_TABLES=mails_*", "OUTBOXD_TOPIC="+f.Topics[0])
		createTable(f, "mails_a", keylessColumns)
		createTable(f, "mails_b", keylessColumns)
		expect.Equal(t, "failures of check", strings.Count(f.Run(2, "check"), "FAIL"), 1)
		e2e.RequireExit(t, f.Start(), 2, "start_choice_needed", "has no key column", "OUTBOXD_COLUMN_AGGREGATE_ID=partition_key")
		f.StartActive("OUTBOXD_COLUMN_AGGREGATE_ID=none").Stop(t)

		createTable(f, "mails_c", keylessColumns)
		p := f.StartActive()
		insertOrder(f, "mails_c", 1, 1)
		f.Tail.WaitRecords(t, 1)
		p.Stop(t)
	})
}

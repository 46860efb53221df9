package startup

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// newDerivedFixture returns a connector whose table has one event, and computes three of the default columns. each is
// the end of their definitions, with %s for the expression.
func newDerivedFixture(t *testing.T, service, each string) *e2e.Fixture {
	t.Helper()
	f := e2e.NewFixture(t, e2e.On(service)).AllowPurge()
	f.Set("OUTBOXD_START=snapshot")
	if f.IsPostgres() {
		f.WithTopics().Set("OUTBOXD_POSTGRES_PUBLICATION=outbox")
	} else {
		f.WithOwnPrefix()
	}
	column := func(name, value string) string {
		return name + " varchar(99) " + fmt.Sprintf(each, "'"+value+"'") + ", "
	}
	recreateOutbox(f, "id bigint PRIMARY KEY, "+column("aggregate_type", f.Types[0])+column("aggregate_id", "order-7")+
		column("event_type", "made")+"payload text, created_at timestamp DEFAULT '2020-01-01 00:00:00'")
	insertPayload(f, 1)
	return f
}

func insertPayload(f *e2e.Fixture, id int) {
	f.T.Helper()
	f.Exec(fmt.Sprintf("INSERT INTO outbox (id, payload) VALUES (%d, '%[1]d')", id))
}

// describeRecords waits for the records of a topic, and returns the key and the event type of each.
func describeRecords(f *e2e.Fixture, topic string, n int) string {
	f.T.Helper()
	harness.Eventually(f.T, "the records arrive", func() bool { return len(harness.Records(f.T, topic)) >= n })
	var records []string
	for _, r := range harness.Records(f.T, topic) {
		text := string(r.Key)
		for _, h := range r.Headers {
			if h.Name == "eventType" {
				text += ":" + string(h.Value)
			}
		}
		records = append(records, text)
	}
	return strings.Join(records, ",")
}

// requireWholeRecords publishes the table's event by the snapshot, and another by the stream.
func requireWholeRecords(f *e2e.Fixture) {
	f.T.Helper()
	f.Run(0, "check")
	p := f.StartActive()
	insertPayload(f, 2)
	expect.Equal(f.T, "records", describeRecords(f, f.Topics[0], 2), "order-7:made,order-7:made")
	f.Verify(0, "--wait")
	p.Stop(f.T)
}

const (
	stored     = "GENERATED ALWAYS AS (%s) STORED"
	ordinary   = "DEFAULT %s"
	createList = "CREATE PUBLICATION outbox FOR TABLE outbox (id, payload, created_at) WITH (publish = 'insert', publish_via_partition_root = true)"
)

func needsPostgres(t *testing.T, major int) {
	t.Helper()
	if version, _ := strconv.Atoi(harness.RequireEnv(t, "OUTBOXD_TEST_POSTGRES_VERSION")); version < major {
		t.Skipf("needs PostgreSQL %d", major)
	}
}

// requireUnsentRefusal returns the first start, which must name the three columns, as check must.
func requireUnsentRefusal(f *e2e.Fixture, reason string) *harness.Process {
	f.T.Helper()
	texts := []string{"aggregate_type", "aggregate_id", "event_type", "because it is " + reason}
	problem := e2e.ProblemIn(f.Run(2, "check"), "table.mapping")
	expect.Contains(f.T, "check", string(problem.Status)+problem.Found, append(texts, "FAIL")...)
	refused := f.Start()
	e2e.RequireExit(f.T, refused, 2, "start_choice_needed")
	expect.Contains(f.T, "the refusal", refused.Log(), texts...)
	return refused
}

// Once the table has started, the settings are not needed, as for a connector that an earlier release has started.
//
//test:tier nightly=list
func TestUnsentColumnsCanBeLeftOut(t *testing.T) {
	t.Parallel()
	for name, reason := range map[string]string{"generated": "generated", "list": "not in the publication's column list"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var f *e2e.Fixture
			if name == "list" {
				needsPostgres(t, 15)
				f = newDerivedFixture(t, "postgres", ordinary)
				f.Exec(createList)
			} else {
				f = newDerivedFixture(t, "postgres", stored)
			}
			topic := harness.Unique("plain-")
			f.CreateTopic(topic, 1, nil)
			f.Set("OUTBOXD_TOPIC=" + topic)
			refused := requireUnsentRefusal(f, reason)
			var settings []string
			for _, role := range []string{"AGGREGATE_TYPE", "AGGREGATE_ID", "EVENT_TYPE"} {
				settings = append(settings, e2e.PrintedFix(t, refused, "OUTBOXD_COLUMN_"+role+`=\w+`))
			}
			p := f.StartActive(settings...)
			expect.Equal(t, "the snapshot's record", describeRecords(f, topic, 1), "1")
			f.CopyWith(settings...).Verify(0, "--wait")
			p.Stop(t)

			f.Run(0, "check")
			p = f.StartActive()
			insertPayload(f, 2)
			f.Verify(0, "--wait")
			p.Stop(t)
			insertPayload(f, 3)
			f.LosePosition()
			f.Run(0, "recover", "--yes")
			expect.Equal(t, "the records of the snapshot, the stream and the recovery", describeRecords(f, topic, 3), "1,2,3")
			f.Verify(0)
			f.RequirePurge(3, nil)
		})
	}
}

//test:tier nightly=trigger,list,generated-list,added-table
func TestPrintedFixMakesTheServerSendColumns(t *testing.T) {
	t.Parallel()
	addToList := func(f *e2e.Fixture) {
		f.Exec(createList)
		refused := requireUnsentRefusal(f, "not in the publication's column list")
		e2e.PrintedFix(f.T, refused, "add it to the table's column list")
		f.Exec("ALTER PUBLICATION outbox SET TABLE outbox (id, aggregate_type, aggregate_id, event_type, payload, created_at)")
	}
	for name, c := range map[string]struct {
		version int
		columns string
		fix     func(*e2e.Fixture)
	}{
		"option": {18, stored, func(f *e2e.Fixture) {
			requireUnsentRefusal(f, "generated")
			f.Paste(f.Problem("table.mapping").Commands...)
		}},
		"list":           {15, ordinary, addToList},
		"generated-list": {18, stored, addToList},
		"added-table": {18, stored, func(f *e2e.Fixture) {
			createTable(f, "mails", "id bigint PRIMARY KEY, aggregate_id text, payload text")
			f.WithName().StartActive("OUTBOXD_TABLES=mails").Stop(f.T)
			f.Set("OUTBOXD_TABLES=mails,outbox")
			requireUnsentRefusal(f, "generated")
			f.Paste(f.Problem("table.mapping").Commands...)
			expect.Contains(f.T, "the mapping", f.Reported("table.mapping"), `public.outbox: id "id", key "aggregate_id"`)
			f.Paste(f.CommandsOf(f.RunProcess(2, "recover", "--yes"))[0]) // it asks about the added table's row
		}},
		"trigger": {18, "GENERATED ALWAYS AS (%s) VIRTUAL", func(f *e2e.Fixture) {
			e2e.PrintedFix(f.T, requireUnsentRefusal(f, "generated"), "an ordinary column that a trigger fills")
			for _, column := range []string{"aggregate_type", "aggregate_id", "event_type"} {
				f.Exec("ALTER TABLE outbox DROP " + column + ", ADD " + column + " text")
			}
			f.Exec("CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.aggregate_type = '" + f.Types[0] +
				"'; NEW.aggregate_id = 'order-7'; NEW.event_type = 'made'; RETURN NEW; END $$")
			f.Exec("CREATE TRIGGER fill BEFORE INSERT OR UPDATE ON outbox FOR EACH ROW EXECUTE FUNCTION fill()")
			f.Exec("UPDATE outbox SET id = id")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			needsPostgres(t, c.version)
			f := newDerivedFixture(t, "postgres", c.columns)
			c.fix(f)
			requireWholeRecords(f)
		})
	}
}

// The binlog has every column, so there is nothing to refuse.
//
//test:tier nightly
func TestVirtualAndInvisibleColumnsArePublished(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		requireWholeRecords(newDerivedFixture(t, v.Service, "GENERATED ALWAYS AS (%s) VIRTUAL INVISIBLE"))
	})
}

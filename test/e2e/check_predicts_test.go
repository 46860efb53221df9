package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/support/harness"
)

// startCase is a situation in which a connector is about to be started.
type startCase struct {
	name     string
	services []string
	shape    harness.Shape
	arrange  func(*fixture)
	failure  string // the ID of the check that fails, without pg or mysql; "" if none does

	// The fix is followed with repair, or else by applying setting, which it must name, or else by pasting its commands.
	setting string
	repair  func(*fixture, checkLine)
}

var (
	onPostgres    = []string{"postgres"}
	onBothSources = []string{"postgres", "mysql"}
	onAll         = []string{"postgres", "mysql", "mariadb"}
)

func (f *fixture) set(settings ...string) {
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		f.env[name] = value
	}
}

// insertUnordered writes two events of one aggregate to a table with Debezium's columns, which do not show their order.
func (f *fixture) insertUnordered(table string) {
	f.t.Helper()
	for i := 1; i <= 2; i++ {
		f.exec(fmt.Sprintf(`INSERT INTO %s VALUES ('00000000-0000-0000-0000-00000000000%d', '%s', 'a', 'made', '{"seq": %[2]d}')`, table, i, f.types[0]))
	}
}

// addEmptyTable starts and stops the connector, and then configures a second table, "more".
func (f *fixture) addEmptyTable() {
	f.t.Helper()
	f.set("OUTBOXD_NAME=" + harness.Unique("added-"))
	f.startActive().Stop(f.t)
	if f.isPostgres() {
		f.exec("CREATE TABLE more (LIKE outbox INCLUDING ALL); ALTER TABLE more OWNER TO cdc")
	} else {
		f.exec("CREATE TABLE more LIKE outbox")
	}
	f.set("OUTBOXD_TABLES=outbox,more")
}

// addPublishedTable is addEmptyTable without the problem that Postgres's publication lacks the table.
func (f *fixture) addPublishedTable() {
	f.t.Helper()
	f.addEmptyTable()
	if f.isPostgres() {
		f.exec("ALTER PUBLICATION " + f.queryString("SELECT quote_ident(pubname) FROM pg_publication") + " ADD TABLE more")
	}
}

func firstStartCases() []startCase {
	withRows := func(settings ...string) func(*fixture) {
		return func(f *fixture) {
			f.commit(2)
			f.set(settings...)
		}
	}
	return []startCase{
		{name: "rows", services: onBothSources, arrange: withRows(), failure: "first_start", setting: "OUTBOXD_START=snapshot"},
		{name: "rows that are left out", services: onBothSources, arrange: withRows("OUTBOXD_START=now")},
		{name: "nothing to resume", services: onBothSources, arrange: withRows("OUTBOXD_START=resume"), failure: "first_start",
			repair: func(f *fixture, _ checkLine) { f.set("OUTBOXD_START=snapshot") }},
		{name: "rows without an order", services: onAll, shape: harness.Debezium, failure: "first_start", setting: "OUTBOXD_START=now",
			arrange: func(f *fixture) {
				f.insertUnordered("outbox")
				f.set("OUTBOXD_START=snapshot")
			}},
		{name: "an invalid condition", services: onBothSources, failure: "first_start",
			arrange: withRows("OUTBOXD_START=snapshot", "OUTBOXD_SNAPSHOT_WHERE=no_such_column IS NULL"),
			repair:  func(f *fixture, _ checkLine) { f.set("OUTBOXD_SNAPSHOT_WHERE=published_at IS NULL") }},
		{name: "no primary key", services: onBothSources, shape: harness.Debezium, failure: "first_start",
			arrange: func(f *fixture) {
				f.exec("ALTER TABLE outbox DROP " + map[bool]string{true: "CONSTRAINT outbox_pkey", false: "PRIMARY KEY"}[f.isPostgres()])
				f.set("OUTBOXD_START=snapshot")
			},
			repair: func(f *fixture, _ checkLine) { f.exec("ALTER TABLE outbox ADD PRIMARY KEY (id)") }},
		{name: "an engine without snapshots", services: []string{"mariadb"}, failure: "first_start",
			arrange: func(f *fixture) {
				f.exec("ALTER TABLE outbox ENGINE = MyISAM")
				f.set("OUTBOXD_START=snapshot")
			}},
		{name: "system versioning", services: []string{"mariadb"}, failure: "tables",
			arrange: func(f *fixture) { f.exec("ALTER TABLE outbox ADD SYSTEM VERSIONING") }},
		{name: "unordered commits", services: []string{"mysql-nogtid"}, failure: "first_start",
			arrange: func(f *fixture) {
				f.exec("SET GLOBAL binlog_order_commits = OFF")
				f.set("OUTBOXD_START=snapshot")
			}},
		{name: "too little memory", services: onPostgres, failure: "kafka.config",
			arrange: func(f *fixture) { f.set("GOMEMLIMIT=64MiB", "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=64MiB") },
			repair:  func(f *fixture, _ checkLine) { f.set("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=1MiB") }},
		{name: "a slot that is older than the snapshot", services: onPostgres, failure: "first_start",
			arrange: func(f *fixture) {
				f.set("OUTBOXD_POSTGRES_SLOT=by_hand", "OUTBOXD_START=snapshot")
				f.run(0, "setup", "--yes")
				f.exec("SELECT pg_create_logical_replication_slot('by_hand', 'pgoutput')")
			}},
	}
}

func laterStartCases() []startCase {
	return []startCase{
		{name: "an added table", services: onBothSources, arrange: (*fixture).addEmptyTable},
		{name: "an added table after setup", services: onPostgres,
			arrange: func(f *fixture) {
				f.addEmptyTable()
				f.run(0, "setup", "--yes")
			}},
		{name: "an added table of another owner", services: onPostgres, failure: "publication",
			arrange: func(f *fixture) {
				f.addEmptyTable()
				f.exec("ALTER TABLE more OWNER TO postgres; GRANT SELECT ON more TO cdc")
			}},
		{name: "an added table that may not be read", services: onPostgres, failure: "first_start",
			arrange: func(f *fixture) {
				f.addPublishedTable()
				f.exec("ALTER TABLE more OWNER TO postgres")
			}},
		{name: "an added table with rows", services: onAll, failure: "first_start", setting: "OUTBOXD_START=snapshot",
			arrange: func(f *fixture) {
				f.addPublishedTable()
				f.exec(f.purgeInsert("more", "a", 2, purgeOld, 0))
			}},
		{name: "an added table without an order", services: onBothSources, shape: harness.Debezium, failure: "first_start", setting: "OUTBOXD_START=now",
			arrange: func(f *fixture) {
				f.addPublishedTable()
				f.insertUnordered("more")
				f.set("OUTBOXD_START=snapshot")
			}},
		{name: "a lost position", services: onBothSources, failure: "checkpoint.place", arrange: (*fixture).loseAnEvent},
		{name: "a lost position that is recovered automatically", services: onBothSources,
			arrange: func(f *fixture) {
				f.set("OUTBOXD_ON_LOST_POSITION=recover")
				f.loseAnEvent()
			}},
		{name: "rows in a child table", services: onPostgres, failure: "inheritance",
			arrange: func(f *fixture) {
				f.set("OUTBOXD_NAME=parent")
				f.startActive().Stop(f.t)
				f.exec("CREATE TABLE child () INHERITS (outbox)")
				f.exec(f.purgeInsert("child", "a", 2, purgeOld, 0))
			},
			repair: func(f *fixture, r checkLine) {
				f.paste(r.commands[:slices.Index(r.commands, "COMMIT;")+1]...)
				f.set("OUTBOXD_TABLES=outbox,child", "OUTBOXD_START=snapshot")
			}},
		{name: "rows in an attached partition", services: onPostgres, failure: "checkpoint.place",
			arrange: func(f *fixture) {
				harness.RequireVersion(f.t, "postgres", "15") // any ATTACH stops the connector on 14
				f.partitionOutbox()
				f.deliverOld(1)
				f.exec("CREATE TABLE imported (LIKE outbox INCLUDING DEFAULTS)")
				f.exec(f.purgeInsert("imported", "b", 2, "2018-06-01", 0))
				f.exec("ALTER TABLE outbox ATTACH PARTITION imported FOR VALUES FROM ('2018-01-01') TO ('2019-01-01')")
			}},
	}
}

// loseAnEvent delivers one event, and loses the position after a second one.
func (f *fixture) loseAnEvent() {
	f.t.Helper()
	f.deliverOld(1)
	f.commitOld("a", 1)
	f.losePosition()
}

// check passes exactly if run becomes ready. Where it fails, its fix makes both succeed. TestTenantWaitsForItsFix and
// TestPrintedFixesCompleteSetup show the same for tenants and for a role without privileges.
//
//test:tier databases
func TestCheckPredictsTheStart(t *testing.T) {
	t.Parallel()
	for _, c := range slices.Concat(firstStartCases(), laterStartCases()) {
		for _, service := range c.services {
			t.Run(service+"/"+c.name, func(t *testing.T) {
				t.Parallel()
				if disturbsServer := service == "mysql-nogtid" || strings.Contains(c.name, "lost"); disturbsServer {
					harness.Exclusive(t, service)
				}
				f := newFixture(t, variant{service, inFile, c.shape}).withTopics()
				c.arrange(f)
				if c.failure != "" {
					failed := f.requireFailure(c.failure)
					f.requireNoStart()
					c.follow(f, failed)
				}
				f.run(0, "check")
				f.startActive().Stop(t)
			})
		}
	}
}

// requireFailure requires check to fail, and returns the result whose ID ends as given.
func (f *fixture) requireFailure(id string) checkLine {
	f.t.Helper()
	out := f.run(2, "check")
	for _, r := range parseCheck(out) {
		if r.status == preflight.Fail && strings.HasSuffix(r.id, id) {
			return r
		}
	}
	f.t.Fatalf("%s does not fail:\n%s", id, out)
	return checkLine{}
}

// requireNoStart requires the connector to exit, or to be unready because it knows of unpublished rows.
func (f *fixture) requireNoStart() {
	f.t.Helper()
	p := f.start()
	harness.Eventually(f.t, "the start fails", func() bool {
		code, body := p.Get("/readyz")
		return !p.Running() || (code == http.StatusServiceUnavailable && strings.Contains(body, "not published"))
	})
	if p.Running() {
		p.Stop(f.t)
	}
}

func (c startCase) follow(f *fixture, failed checkLine) {
	f.t.Helper()
	switch {
	case c.repair != nil:
		c.repair(f, failed)
	case c.setting == "":
		f.paste(failed.commands...)
	case strings.Contains(failed.fix, c.setting):
		f.set(c.setting)
	default:
		f.t.Fatalf("the fix does not name %s: %s", c.setting, failed.fix)
	}
}

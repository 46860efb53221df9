package operations

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// startCase is a situation in which a connector is about to be started.
type startCase struct {
	name      string
	services  []string
	shape     harness.Shape
	arrange   func(*e2e.Fixture)
	failure   string // the ID of the check that fails, without pg or mysql; "" if none does
	versioned bool   // the outcome or the fix relies on behavior that the server's versions may not share

	// The fix is followed with repair, or else by applying setting, which it must name, or else by pasting its commands.
	setting string
	repair  func(*e2e.Fixture, e2e.CheckLine)
}

var (
	onMySQL       = []string{"mysql"}
	onPostgres    = []string{"postgres"}
	onBothSources = []string{"postgres", "mysql"}
)

// insertUnordered writes two events of one aggregate to a table with Debezium's columns, which do not show their order.
func insertUnordered(f *e2e.Fixture, table string) {
	f.T.Helper()
	for i := 1; i <= 2; i++ {
		f.Exec(fmt.Sprintf(`INSERT INTO %s VALUES ('00000000-0000-0000-0000-00000000000%d', '%s', 'a', 'made', '{"seq": %[2]d}')`, table, i, f.Types[0]))
	}
}

// addEmptyTable starts and stops the connector, and then configures a second table, "more".
func addEmptyTable(f *e2e.Fixture) {
	f.T.Helper()
	f.Set("OUTBOXD_NAME=" + harness.Unique("added-"))
	f.StartActive().Stop(f.T)
	if f.IsPostgres() {
		f.Exec("CREATE TABLE more (LIKE outbox INCLUDING ALL); ALTER TABLE more OWNER TO cdc")
	} else {
		f.Exec("CREATE TABLE more LIKE outbox")
	}
	f.Set("OUTBOXD_TABLES=outbox,more")
}

// addPublishedTable is addEmptyTable without the problem that Postgres's publication lacks the table.
func addPublishedTable(f *e2e.Fixture) {
	f.T.Helper()
	addEmptyTable(f)
	if f.IsPostgres() {
		f.Exec("ALTER PUBLICATION " + f.QueryString("SELECT quote_ident(pubname) FROM pg_publication") + " ADD TABLE more")
	}
}

func firstStartCases() []startCase {
	withRows := func(settings ...string) func(*e2e.Fixture) {
		return func(f *e2e.Fixture) {
			f.Commit(2)
			f.Set(settings...)
		}
	}
	return []startCase{
		{name: "rows", services: onBothSources, arrange: withRows(), failure: "first_start", setting: "OUTBOXD_START=snapshot"},
		{name: "nothing to resume", services: onBothSources, arrange: withRows("OUTBOXD_START=resume"), failure: "first_start",
			repair: func(f *e2e.Fixture, _ e2e.CheckLine) { f.Set("OUTBOXD_START=snapshot") }},
		{name: "rows without an order", versioned: true, services: []string{"postgres", "mariadb"}, shape: harness.Debezium, failure: "first_start", setting: "OUTBOXD_START=now",
			arrange: func(f *e2e.Fixture) {
				insertUnordered(f, "outbox")
				f.Set("OUTBOXD_START=snapshot")
			}},
		{name: "an invalid condition", services: onBothSources, failure: "first_start",
			arrange: withRows("OUTBOXD_START=snapshot", "OUTBOXD_SNAPSHOT_WHERE=no_such_column IS NULL"),
			repair:  func(f *e2e.Fixture, _ e2e.CheckLine) { f.Set("OUTBOXD_SNAPSHOT_WHERE=published_at IS NULL") }},
		{name: "no primary key", services: onBothSources, shape: harness.Debezium, failure: "first_start",
			arrange: func(f *e2e.Fixture) {
				f.Exec("ALTER TABLE outbox DROP " + map[bool]string{true: "CONSTRAINT outbox_pkey", false: "PRIMARY KEY"}[f.IsPostgres()])
				f.Set("OUTBOXD_START=snapshot")
			},
			repair: func(f *e2e.Fixture, _ e2e.CheckLine) { f.Exec("ALTER TABLE outbox ADD PRIMARY KEY (id)") }},
		{name: "an engine without transactions", versioned: true, services: []string{"mariadb"}, failure: "tables",
			arrange: func(f *e2e.Fixture) {
				f.Exec("ALTER TABLE outbox ENGINE = MyISAM")
				f.Set("OUTBOXD_START=snapshot")
			}},
		{name: "system versioning", versioned: true, services: []string{"mariadb"}, failure: "tables",
			arrange: func(f *e2e.Fixture) { f.Exec("ALTER TABLE outbox ADD SYSTEM VERSIONING") }},
		{name: "unordered commits", versioned: true, services: []string{"mysql-nogtid"}, failure: "first_start",
			arrange: func(f *e2e.Fixture) {
				f.Exec("SET GLOBAL binlog_order_commits = OFF")
				f.Set("OUTBOXD_START=snapshot")
			}},
		{name: "too little memory", services: onMySQL, failure: "kafka.config",
			arrange: func(f *e2e.Fixture) { f.Set("GOMEMLIMIT=64MiB", "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=64MiB") },
			repair:  func(f *e2e.Fixture, _ e2e.CheckLine) { f.Set("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=1MiB") }},
		{name: "a slot that is older than the snapshot", services: onPostgres, failure: "first_start",
			arrange: func(f *e2e.Fixture) {
				f.Set("OUTBOXD_POSTGRES_SLOT=by_hand", "OUTBOXD_START=snapshot")
				f.Run(0, "setup", "--yes")
				f.Exec("SELECT pg_create_logical_replication_slot('by_hand', 'pgoutput')")
			}},
	}
}

func laterStartCases() []startCase {
	return []startCase{
		{name: "an added table", services: onPostgres, arrange: addEmptyTable},
		{name: "an added table after setup", services: onPostgres,
			arrange: func(f *e2e.Fixture) {
				addEmptyTable(f)
				f.Run(0, "setup", "--yes")
			}},
		{name: "an added table of another owner", versioned: true, services: onPostgres, failure: "publication",
			arrange: func(f *e2e.Fixture) {
				addEmptyTable(f)
				f.Exec("ALTER TABLE more OWNER TO postgres; GRANT SELECT ON more TO cdc")
			}},
		{name: "an added table that may not be read", services: onPostgres, failure: "first_start",
			arrange: func(f *e2e.Fixture) {
				addPublishedTable(f)
				f.Exec("ALTER TABLE more OWNER TO postgres")
			}},
		{name: "an added table with rows", versioned: true, services: onBothSources, failure: "first_start", setting: "OUTBOXD_START=snapshot",
			arrange: func(f *e2e.Fixture) {
				addPublishedTable(f)
				f.Exec(f.PurgeInsert("more", "a", 2, e2e.PurgeOld, 0))
			}},
		{name: "an added table without an order", services: onBothSources, shape: harness.Debezium, failure: "first_start", setting: "OUTBOXD_START=now",
			arrange: func(f *e2e.Fixture) {
				addPublishedTable(f)
				insertUnordered(f, "more")
				f.Set("OUTBOXD_START=snapshot")
			}},
		{name: "a lost position", versioned: true, services: onBothSources, failure: "checkpoint.place", arrange: loseAnEvent},
		{name: "a lost position that is recovered automatically", services: onBothSources,
			arrange: func(f *e2e.Fixture) {
				f.Set("OUTBOXD_ON_LOST_POSITION=recover")
				loseAnEvent(f)
			}},
		{name: "rows in a child table", versioned: true, services: onPostgres, failure: "inheritance",
			arrange: func(f *e2e.Fixture) {
				f.Set("OUTBOXD_NAME=parent")
				f.StartActive().Stop(f.T)
				f.Exec("CREATE TABLE child () INHERITS (outbox)")
				f.Exec(f.PurgeInsert("child", "a", 2, e2e.PurgeOld, 0))
			},
			repair: func(f *e2e.Fixture, r e2e.CheckLine) {
				f.Paste(r.Commands[:slices.Index(r.Commands, "COMMIT;")+1]...)
				f.Set("OUTBOXD_TABLES=outbox,child", "OUTBOXD_START=snapshot")
			}},
		{name: "rows in an attached partition", versioned: true, services: onPostgres, failure: "checkpoint.place",
			arrange: func(f *e2e.Fixture) {
				harness.RequireVersion(f.T, "postgres", "15") // any ATTACH stops the connector on 14
				f.PartitionOutbox()
				f.DeliverOld(1)
				f.Exec("CREATE TABLE imported (LIKE outbox INCLUDING DEFAULTS)")
				f.Exec(f.PurgeInsert("imported", "b", 2, "2018-06-01", 0))
				f.Exec("ALTER TABLE outbox ATTACH PARTITION imported FOR VALUES FROM ('2018-01-01') TO ('2019-01-01')")
			}},
	}
}

// loseAnEvent delivers one event, and loses the position after a second one.
func loseAnEvent(f *e2e.Fixture) {
	f.T.Helper()
	f.DeliverOld(1)
	f.CommitOld("a", 1)
	f.LosePosition()
}

// check passes exactly if run becomes ready. Where it fails, its fix makes both succeed. TestTenantWaitsForItsFix and
// TestPrintedFixesCompleteSetup show the same for tenants and for a role without privileges.
//
//test:tier nightly=postgres
func TestCheckPredictsTheStart(t *testing.T) {
	testPredictions(t, func(c startCase) bool { return !c.versioned })
}

//test:tier databases nightly
func TestCheckPredictsTheStartOnEachVersion(t *testing.T) {
	testPredictions(t, func(c startCase) bool { return c.versioned })
}

func testPredictions(t *testing.T, selected func(startCase) bool) {
	t.Parallel()
	for _, c := range slices.Concat(firstStartCases(), laterStartCases()) {
		if !selected(c) {
			continue
		}
		for _, service := range c.services {
			t.Run(service+"/"+c.name, func(t *testing.T) {
				t.Parallel()
				if disturbsServer := service == "mysql-nogtid" || strings.Contains(c.name, "lost"); disturbsServer {
					harness.Exclusive(t, service)
				}
				f := e2e.NewFixture(t, e2e.Variant{Service: service, Store: e2e.InFile, Shape: c.shape}).WithTopics()
				c.arrange(f)
				if c.failure != "" {
					failed := requireFailure(f, c.failure)
					requireNoStart(f)
					c.follow(f, failed)
				}
				f.Run(0, "check")
				f.StartActive().Stop(t)
			})
		}
	}
}

// requireFailure requires check to fail, and returns the result whose ID ends as given.
func requireFailure(f *e2e.Fixture, id string) e2e.CheckLine {
	f.T.Helper()
	out := f.Run(2, "check")
	for _, r := range e2e.ParseCheck(out) {
		if r.Status == preflight.StatusFail && strings.HasSuffix(r.ID, id) {
			return r
		}
	}
	f.T.Fatalf("%s does not fail:\n%s", id, out)
	return e2e.CheckLine{}
}

// requireNoStart requires the connector to exit, or to be unready because it knows of unpublished rows.
func requireNoStart(f *e2e.Fixture) {
	f.T.Helper()
	p := f.Start()
	harness.Eventually(f.T, "the start fails", func() bool {
		code, body := p.Get("/readyz")
		return !p.Running() || (code == http.StatusServiceUnavailable && strings.Contains(body, "not published"))
	})
	if p.Running() {
		p.Stop(f.T)
	}
}

func (c startCase) follow(f *e2e.Fixture, failed e2e.CheckLine) {
	f.T.Helper()
	switch {
	case c.repair != nil:
		c.repair(f, failed)
	case c.setting == "":
		f.Paste(failed.Commands...)
	case strings.Contains(failed.Fix, c.setting): // with the last day that it prints
		f.Set(regexp.MustCompile(regexp.QuoteMeta(c.setting) + `(:[\d-]+)?`).FindString(failed.Fix))
	default:
		f.T.Fatalf("the fix does not name %s: %s", c.setting, failed.Fix)
	}
}

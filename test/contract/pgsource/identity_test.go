package pgsource

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

const outboxColumns = ` (id bigint PRIMARY KEY, aggregate_id text, payload jsonb)`

var publicationScopes = map[string]string{"table": "TABLE app.outbox", "all": "ALL TABLES", "schema": "TABLES IN SCHEMA app"}

// ddlCase is a migration. In its script, "+TABLE" inserts the next event, and $pub is the publication.
type ddlCase struct {
	name, script string
	follows      string // scopes in which every event is delivered
	stops        string // scopes in which the stream stops
	partitioned  bool
	stopsOn14    bool   // see attachedPartition.trace in source/postgres/internal/catalog
	since        string // the first server version that has its syntax
}

const anyScope = "table all schema"

var ddlCases = []ddlCase{
	{name: "rename", follows: anyScope, script: `ALTER TABLE app.outbox RENAME TO events; +app.events; ALTER TABLE app.events RENAME TO outbox`},
	{name: "rename schema", follows: anyScope, script: `ALTER SCHEMA app RENAME TO shop; +shop.outbox; ALTER SCHEMA shop RENAME TO app`},
	{name: "set schema", follows: "table all", stops: "schema", script: `ALTER TABLE app.outbox SET SCHEMA public; +public.outbox; ALTER TABLE public.outbox SET SCHEMA app`},
	{name: "swap", follows: "all schema", stops: "table", script: `CREATE TABLE app.next` + outboxColumns + `; INSERT INTO app.next TABLE app.outbox;
		ALTER TABLE app.outbox RENAME TO old; ALTER TABLE app.next RENAME TO outbox; +app.outbox`},
	{name: "archived", follows: "all", script: `ALTER TABLE app.outbox RENAME TO archive; CREATE TABLE app.outbox` + outboxColumns + `; +app.outbox; INSERT INTO app.archive TABLE app.outbox`},
	{name: "recreate", follows: "all schema", stops: "table", script: `DROP TABLE app.outbox; CREATE TABLE app.outbox` + outboxColumns + `; +app.outbox;
		ALTER TABLE app.outbox RENAME TO events; +app.events; ALTER TABLE app.events RENAME TO outbox`},
	{name: "recreate schema", follows: "all", stops: "table schema", script: `DROP SCHEMA app CASCADE; CREATE SCHEMA app; CREATE TABLE app.outbox` + outboxColumns + `; +app.outbox`},
	{name: "unlogged", stops: "all schema", script: `ALTER TABLE app.outbox SET UNLOGGED; +app.outbox`},
	{name: "unlogged and back", stops: "all schema", script: `ALTER TABLE app.outbox SET UNLOGGED; +app.outbox; ALTER TABLE app.outbox SET LOGGED; VACUUM FULL app.outbox`},
	{name: "storage", follows: anyScope, script: `VACUUM FULL app.outbox; +app.outbox; CLUSTER app.outbox USING outbox_pkey; +app.outbox; TRUNCATE app.outbox; +app.outbox;
		ALTER TABLE app.outbox SET TABLESPACE $space; +app.outbox; REINDEX TABLE app.outbox; ALTER TABLE app.outbox SET LOGGED;
		ALTER TABLE app.outbox SET (fillfactor = 70), REPLICA IDENTITY FULL, OWNER TO cdc, ALTER payload SET STORAGE EXTERNAL; ALTER TABLE app.outbox SET SCHEMA app`},
	{name: "column rewrite", follows: anyScope, script: `ALTER TABLE app.outbox ADD r float DEFAULT random(); +app.outbox; ALTER TABLE app.outbox ALTER payload TYPE text`},
	{name: "becomes a partition", follows: "table", stops: "all schema", script: `CREATE TABLE app.parent` + outboxColumns + ` PARTITION BY RANGE (id);
		ALTER TABLE app.parent ATTACH PARTITION app.outbox DEFAULT; +app.outbox`},
	{name: "partition maintenance", partitioned: true, follows: anyScope, script: `ALTER TABLE app.part RENAME TO old; +app.old; ALTER TABLE app.old SET SCHEMA public; +app.outbox;
		VACUUM FULL app.outbox; ALTER TABLE app.outbox DETACH PARTITION public.old; DROP TABLE public.old; CREATE TABLE app.part PARTITION OF app.outbox DEFAULT; +app.part;
		ALTER TABLE app.outbox RENAME TO events; +app.events; ALTER TABLE app.events RENAME TO outbox`},
	{name: "partition attached", partitioned: true, follows: anyScope, stopsOn14: true, script: `DROP TABLE app.part; CREATE UNLOGGED TABLE app.part` + outboxColumns + `;
		ALTER TABLE app.part SET LOGGED; ALTER TABLE app.outbox ATTACH PARTITION app.part DEFAULT; +app.part`},
	{name: "partition filled and attached", partitioned: true, follows: anyScope, stopsOn14: true, script: `DROP TABLE app.part; CREATE TABLE app.part` + outboxColumns + `;
		INSERT INTO app.part VALUES (99); ALTER TABLE app.outbox ATTACH PARTITION app.part DEFAULT; +app.part`},
	{name: "partition created and attached in one transaction", partitioned: true, follows: anyScope, script: `DROP TABLE app.part; BEGIN; CREATE TABLE app.part` + outboxColumns + `;
		ALTER TABLE app.outbox ATTACH PARTITION app.part DEFAULT; COMMIT; +app.part`},
	{name: "partition unlogged", partitioned: true, stops: "table", script: `ALTER TABLE app.part SET UNLOGGED; +app.outbox`},
	{name: "partition unlogged and back", partitioned: true, stops: anyScope, script: `ALTER TABLE app.part SET UNLOGGED; +app.outbox; ALTER TABLE app.part SET LOGGED`},
	{name: "not via root", partitioned: true, stops: "table", script: `ALTER PUBLICATION $pub SET (publish_via_partition_root = false); +app.outbox`},
	{name: "publication grows", follows: "table", script: `CREATE TABLE app.other (id int); ALTER PUBLICATION $pub ADD TABLE app.other; +app.outbox;
		ALTER PUBLICATION $pub SET TABLE app.outbox; +app.outbox`},
	{name: "publication grows by the schema", since: "15", follows: "table", script: `ALTER PUBLICATION $pub ADD TABLES IN SCHEMA app`},
	{name: "access method", since: "15", follows: "all", script: `ALTER TABLE app.outbox SET ACCESS METHOD heap`},
	{name: "table removed and added", stops: "table", script: `ALTER PUBLICATION $pub DROP TABLE app.outbox; +app.outbox; ALTER PUBLICATION $pub ADD TABLE app.outbox`},
	{name: "schema removed and added", stops: "schema", script: `ALTER PUBLICATION $pub DROP TABLES IN SCHEMA app; +app.outbox; ALTER PUBLICATION $pub ADD TABLES IN SCHEMA app`},
	{name: "no inserts", stops: anyScope, script: `ALTER PUBLICATION $pub SET (publish = 'update'); +app.outbox`},
}

// migration is a database with the table app.outbox and a source that has a position in it.
type migration struct {
	testDB
	source *postgres.Source
	at     source.Position
	events []string
}

func newMigration(t *testing.T, d testDB, scope string, partitioned bool) *migration {
	t.Helper()
	if scope == "schema" {
		harness.RequireVersion(t, server, "15")
	}
	m := &migration{testDB: d}
	m.SQL().SetMaxIdleConns(1)
	create := `CREATE SCHEMA app AUTHORIZATION cdc; CREATE TABLE app.outbox` + outboxColumns
	if partitioned {
		create += ` PARTITION BY RANGE (id); CREATE TABLE app.part PARTITION OF app.outbox DEFAULT`
	}
	m.run(t, create+`; GRANT SELECT ON app.outbox TO cdc; CREATE PUBLICATION $pub FOR `+publicationScopes[scope]+` WITH (publish = 'insert', publish_via_partition_root = true)`)
	m.source = newSource(t, m.config())
	m.at = begin(t, m.source)
	return m
}

func (m *migration) run(t *testing.T, script string) {
	t.Helper()
	conn := m.session(t) // the pool discards a connection that is returned inside a transaction
	defer conn.Close()
	for sql := range strings.SplitSeq(strings.ReplaceAll(script, "$pub", m.slot), ";") {
		if table, ok := strings.CutPrefix(strings.TrimSpace(sql), "+"); ok {
			id := strconv.Itoa(len(m.events) + 1)
			m.events, sql = append(m.events, id), "INSERT INTO "+table+" VALUES ("+id+", 'a', '{}')"
		}
		exec(t, conn, sql)
	}
}

// read opens a stream, calls meanwhile, and confirms batches until done accepts the ids read so far.
func (m *migration) read(t *testing.T, meanwhile func(), done func(ids []string) bool) (ids []string, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	stream, err := m.source.Open(ctx, m.at)
	if err != nil {
		return nil, err
	}
	defer func() { _ = stream.Close(ctx) }()
	meanwhile()
	for !done(ids) {
		b, err := stream.Next(ctx)
		if errors.Is(err, database.ErrReopen) { // it has reported a swap or an attached partition
			_ = stream.Close(ctx)
			reopened, err := m.source.Open(ctx, m.at) // it also sees DDL that ended after the monitor's validation
			if err != nil {
				return ids, err
			}
			stream = reopened
			continue
		}
		if err != nil {
			return ids, err
		}
		for _, row := range b.Rows {
			ids = append(ids, text(row, "id"))
		}
		if b.Position != "" {
			m.at = b.Position
			stream.Confirm(m.at)
		}
	}
	return ids, nil
}

func (m *migration) hasLast(ids []string) bool {
	return slices.Contains(ids, m.events[len(m.events)-1])
}

// applyFix runs the statements and the command that err advises, and expects new events to arrive.
func (m *migration) applyFix(t *testing.T, err error) {
	t.Helper()
	f := asFault(t, err)
	if f.Code != fault.CodePublicationLost || !strings.Contains(f.Fix.String(), "`outboxd recover`") || !strings.Contains(f.Summary(), "after LSN ") {
		t.Fatalf("no gap or no fix: %v; %s", f, f.Fix)
	}
	if err := newSource(t, m.config()).ValidatePosition(t.Context(), m.at); fault.As(err) == nil {
		t.Errorf("Judge does not report the loss: %v", err)
	}
	for _, sql := range fixSQL.FindAllString(f.Fix.String(), -1) {
		m.Exec(t, sql)
	}
	if _, err := m.source.Locate(t.Context(), "current", m.at); err != nil {
		t.Errorf("accept the gap: %v", err)
	}
	plan, err := m.source.PlanRestart(t.Context(), m.at, true)
	if err != nil || plan.From == "" || !plan.Holes || plan.Complete {
		t.Fatalf("after %s: %+v, %v", f.Fix, plan, err)
	}
	m.at = plan.From
	if _, err = m.read(t, func() { m.run(t, "+app.outbox") }, m.hasLast); err != nil {
		t.Errorf("after %s: %v", f.Fix, err)
	}
}

func tablespace(t *testing.T) string {
	t.Helper()
	d, name := newDatabase(t), harness.Unique("space")
	exec(t, d.session(t), `SET allow_in_place_tablespaces = on`, `CREATE TABLESPACE `+name+` LOCATION ''`)
	t.Cleanup(func() {
		if _, err := d.SQL().Exec(`DROP TABLESPACE ` + name); err != nil {
			t.Error(err)
		}
	})
	return name
}

// DDL either loses no event, or stops the stream with the gap and a fix that works.
func TestTableIdentity(t *testing.T) {
	t.Parallel()
	t.Run("stopped", func(t *testing.T) {
		t.Parallel()
		space, d := tablespace(t), emptyDatabase(t)
		for name, test := range identityCases(space, false, func(t *testing.T) testDB { d.reset(t); return d }) {
			t.Run(name, test)
		}
	})
	t.Run("running", func(t *testing.T) { // many cases wait for the stream's next validation
		t.Parallel()
		sourcesuite.Concurrently(t, 8, identityCases(tablespace(t), true, func(t *testing.T) testDB { return emptyDatabase(t) }))
	})
}

// identityCases returns the subtests for a stream that is running or stopped during the migration.
func identityCases(space string, running bool, empty func(*testing.T) testDB) map[string]func(*testing.T) {
	subtests := map[string]func(*testing.T){}
	for i, c := range ddlCases {
		c.script = strings.ReplaceAll(c.script, "$space", space)
		for _, scope := range slices.Concat(scopesFor(running, i, c.follows), scopesFor(running, i, c.stops)) {
			subtests[c.name+"/"+scope] = func(t *testing.T) { c.test(t, empty(t), scope, running) }
		}
	}
	return subtests
}

// scopesFor divides the scopes that have the same outcome between the two modes, which validate the catalog the same way.
// A running stream gets the first, and a stopped one gets one of the others in turn. The rest are extra cases.
func scopesFor(running bool, turn int, scopes string) []string {
	all := strings.Fields(scopes)
	switch {
	case len(all) < 2:
		return harness.SelectCases(all, all...)
	case running:
		return harness.SelectCases(all, all[0])
	}
	return harness.SelectCases(all, all[1+turn%(len(all)-1)])
}

func (c ddlCase) test(t *testing.T, d testDB, scope string, running bool) {
	if c.since != "" {
		harness.RequireVersion(t, server, c.since)
	}
	m := newMigration(t, d, scope, c.partitioned)
	stops := strings.Contains(c.stops, scope)
	stops = stops || c.stopsOn14 && !atLeast(t, "15")
	script := c.script
	if stops && running && !c.stopsOn14 { // one transaction, so that the fix is for the final state
		script = "BEGIN;" + strings.TrimSuffix(script, "; VACUUM FULL app.outbox") + ";COMMIT"
	}
	migrate := func() { m.run(t, "+app.outbox;"+script+";+app.outbox") }
	if !running {
		migrate()
		migrate = func() {}
	}
	ids, err := m.read(t, migrate, func(ids []string) bool { return !(stops && running) && m.hasLast(ids) })
	if stops {
		m.applyFix(t, err)
		return
	}
	if err != nil {
		t.Fatal(err)
	}
	sourcesuite.Same(t, "events", ids, m.events)
	if err := newSource(t, m.config()).ValidatePosition(t.Context(), m.at); err != nil {
		t.Errorf("false alarm: %v", err)
	}
}

// Correcting the table's name in the settings continues the same stream, even if rows are deleted on insert.
func TestRenamedWhileStopped(t *testing.T) {
	t.Parallel()
	d := emptyDatabase(t)
	for _, scope := range []string{"table", "all", "schema", "table, position without OIDs"} {
		t.Run(scope, func(t *testing.T) {
			d.reset(t)
			scope, _, old := strings.Cut(scope, ",")
			m := newMigration(t, d, scope, false)
			if old {
				m.at = source.Position(regexp.MustCompile(`&(oids|ddl|validated)=[^&]*`).ReplaceAllString(string(m.at), ""))
			}
			m.run(t, `+app.outbox; ALTER TABLE app.outbox RENAME TO events; +app.events; DELETE FROM app.events`)
			c := m.config()
			c.Tables = []source.TableName{{Name: "events"}}
			m.source = newProcess(t, c)
			ids, err := m.read(t, func() { m.run(t, "+app.events") }, m.hasLast)
			if err != nil {
				t.Fatal(err)
			}
			sourcesuite.Same(t, "events", ids, m.events)
		})
	}
}

// A running stream includes its validations in its positions, so they survive a restart.
func TestValidatedChangesAreSaved(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, server)
	subtests := map[string]func(*testing.T){}
	for name, c := range map[string]struct{ running, stopped string }{
		"stays renamed": {`ALTER TABLE app.outbox RENAME TO events; +app.events`, `+app.events`},
		"replaced table becomes an archive": {`ALTER TABLE app.outbox RENAME TO archive; CREATE TABLE app.outbox` + outboxColumns,
			`INSERT INTO app.archive VALUES (99); ALTER TABLE app.outbox RENAME TO events; +app.events`},
		"old name recreated while the new one is in use": {`ALTER TABLE app.outbox RENAME TO events; +app.events; CREATE TABLE app.outbox` + outboxColumns, `+app.outbox; +app.events; +app.outbox`},
		"column altered twice":                           {`ALTER TABLE app.outbox ALTER payload TYPE text`, `ALTER TABLE app.outbox ALTER payload SET NOT NULL; +app.outbox`},
	} {
		subtests[name] = func(t *testing.T) {
			m := newMigration(t, emptyDatabase(t), "all", false)
			var end int64
			before, err := m.read(t, func() {
				m.run(t, c.running)
				end = m.Int(t, `SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint`)
			}, func([]string) bool {
				m.Exec(t, `SELECT pg_logical_emit_message(true, 'progress', '')`)
				validated := regexp.MustCompile(`validated=([^&]+)`).FindStringSubmatch(string(m.at))
				return validated != nil && m.Int(t, `SELECT ($1::pg_lsn - '0/0')::bigint`, validated[1]) >= end
			})
			if err != nil {
				t.Fatal(err)
			}
			m.run(t, c.stopped)
			after, err := m.read(t, func() {}, m.hasLast)
			if err != nil {
				t.Fatal(err)
			}
			sourcesuite.Same(t, "events", append(before, after...), m.events)
		}
	}
	sourcesuite.Concurrently(t, len(subtests), subtests)
}

func TestAcceptedSwapDoesNotPublishTheBackfill(t *testing.T) {
	t.Parallel()
	m := newMigration(t, emptyDatabase(t), "table", false)
	m.run(t, `+app.outbox; CREATE TABLE app.next`+outboxColumns+`; ALTER PUBLICATION $pub ADD TABLE app.next; INSERT INTO app.next TABLE app.outbox;
		ALTER TABLE app.outbox RENAME TO old; ALTER TABLE app.next RENAME TO outbox; +app.outbox`)
	_, lsn, _ := strings.Cut(string(m.at), "&lsn=")
	for _, target := range []string{"current", lsn} {
		var err error
		if m.at, err = m.source.Locate(t.Context(), target, m.at); err != nil {
			t.Fatal(err)
		}
	}
	ids, err := m.read(t, func() {}, m.hasLast)
	if err != nil {
		t.Fatal(err)
	}
	sourcesuite.Same(t, "events", ids, m.events)
}

// Waiting for one partition while holding the others could deadlock the application's maintenance.
func TestValidationLocksNoPartition(t *testing.T) {
	t.Parallel()
	m := newMigration(t, emptyDatabase(t), "table", true)
	maintenance := m.session(t)
	exec(t, maintenance, `BEGIN`, `LOCK TABLE app.part`)
	defer exec(t, maintenance, `ROLLBACK`)
	if err := m.source.ValidatePosition(t.Context(), m.at); err != nil {
		t.Error(err)
	}
}

// While another instance is running, the slot soon passes a loaded position. Nothing is lost.
func TestValidationAcceptsPositionPassedByRunningInstance(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	r := open(t, d.config())
	loaded, slot := r.last, d.slots(t)
	d.Exec(t, insert(1))
	r.expect(t, "1")
	r.Confirm(r.last)
	harness.Eventually(t, "the slot advances", func() bool { return d.slots(t) != slot })
	if err := newSource(t, d.config()).ValidatePosition(t.Context(), loaded); err != nil {
		t.Error(err)
	}
}

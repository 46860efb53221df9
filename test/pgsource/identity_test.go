package pgsource

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/outboxd/outboxd/internal/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/test/harness"
)

const outboxColumns = ` (id bigint PRIMARY KEY, aggregate_id text, payload jsonb)`

var publicationScopes = map[string]string{"table": "TABLE app.outbox", "all": "ALL TABLES", "schema": "TABLES IN SCHEMA app"}

// ddlCase is a migration. In its script, "+TABLE" inserts the next event, and $pub is the publication.
type ddlCase struct {
	name, script string
	follows      string // scopes in which every event is delivered
	stops        string // scopes in which the stream stops
	partitioned  bool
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
		ALTER TABLE app.outbox SET TABLESPACE $space; +app.outbox; REINDEX TABLE app.outbox; ALTER TABLE app.outbox SET LOGGED; ALTER TABLE app.outbox SET ACCESS METHOD heap;
		ALTER TABLE app.outbox SET (fillfactor = 70), REPLICA IDENTITY FULL, OWNER TO cdc, ALTER payload SET STORAGE EXTERNAL; ALTER TABLE app.outbox SET SCHEMA app`},
	{name: "column rewrite", follows: anyScope, script: `ALTER TABLE app.outbox ADD r float DEFAULT random(); +app.outbox; ALTER TABLE app.outbox ALTER payload TYPE text`},
	{name: "becomes a partition", follows: "table", stops: "all schema", script: `CREATE TABLE app.parent` + outboxColumns + ` PARTITION BY RANGE (id);
		ALTER TABLE app.parent ATTACH PARTITION app.outbox DEFAULT; +app.outbox`},
	{name: "partition maintenance", partitioned: true, follows: anyScope, script: `ALTER TABLE app.part RENAME TO old; +app.old; ALTER TABLE app.old SET SCHEMA public; +app.outbox;
		VACUUM FULL app.outbox; ALTER TABLE app.outbox DETACH PARTITION public.old; DROP TABLE public.old; CREATE UNLOGGED TABLE app.part` + outboxColumns + `;
		ALTER TABLE app.part SET LOGGED; ALTER TABLE app.outbox ATTACH PARTITION app.part DEFAULT; +app.part;
		ALTER TABLE app.outbox RENAME TO events; +app.events; ALTER TABLE app.events RENAME TO outbox`},
	{name: "partition unlogged", partitioned: true, stops: "table", script: `ALTER TABLE app.part SET UNLOGGED; +app.outbox`},
	{name: "partition unlogged and back", partitioned: true, stops: anyScope, script: `ALTER TABLE app.part SET UNLOGGED; +app.outbox; ALTER TABLE app.part SET LOGGED`},
	{name: "not via root", partitioned: true, stops: "table", script: `ALTER PUBLICATION $pub SET (publish_via_partition_root = false); +app.outbox`},
	{name: "publication grows", follows: "table", script: `CREATE TABLE app.other (id int); ALTER PUBLICATION $pub ADD TABLE app.other; +app.outbox;
		ALTER PUBLICATION $pub SET TABLE app.outbox; +app.outbox; ALTER PUBLICATION $pub ADD TABLES IN SCHEMA app`},
	{name: "table removed and added", stops: "table", script: `ALTER PUBLICATION $pub DROP TABLE app.outbox; +app.outbox; ALTER PUBLICATION $pub ADD TABLE app.outbox`},
	{name: "schema removed and added", stops: "schema", script: `ALTER PUBLICATION $pub DROP TABLES IN SCHEMA app; +app.outbox; ALTER PUBLICATION $pub ADD TABLES IN SCHEMA app`},
	{name: "no inserts", stops: anyScope, script: `ALTER PUBLICATION $pub SET (publish = 'update'); +app.outbox`},
}

// migration is a database with the table app.outbox and a source that has a position in it.
type migration struct {
	database
	source *postgres.Source
	at     source.Position
	events []string
}

func newMigration(t *testing.T, server, scope string, partitioned bool) *migration {
	t.Helper()
	m := &migration{database: database{harness.NewPostgres(t, server), harness.Unique("slot")}}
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
	for sql := range strings.SplitSeq(strings.ReplaceAll(script, "$pub", m.slot), ";") {
		if table, ok := strings.CutPrefix(strings.TrimSpace(sql), "+"); ok {
			id := strconv.Itoa(len(m.events) + 1)
			m.events, sql = append(m.events, id), "INSERT INTO "+table+" VALUES ("+id+", 'a', '{}')"
		}
		m.Exec(t, sql)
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
	target := regexp.MustCompile("`outboxd checkpoint set --to ([^`]+)`").FindStringSubmatch(f.Fix)
	if f.Code != fault.CodePublicationLost || target == nil || !strings.Contains(f.Found, "after LSN ") {
		t.Fatalf("no gap or no fix: %v; %s", f, f.Fix)
	}
	if err := newSource(t, m.config()).Judge(t.Context(), m.at); fault.As(err) == nil {
		t.Errorf("Judge does not report the loss: %v", err)
	}
	for _, sql := range regexp.MustCompile(`ALTER [^;]+`).FindAllString(f.Fix, -1) {
		m.Exec(t, sql)
	}
	if m.at, err = m.source.Locate(t.Context(), target[1], m.at); err == nil {
		_, err = m.read(t, func() { m.run(t, "+app.outbox") }, m.hasLast)
	}
	if err != nil {
		t.Errorf("after %s: %v", f.Fix, err)
	}
}

func tablespace(t *testing.T, server string) string {
	t.Helper()
	d, name := newDatabase(t, server), harness.Unique("space")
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
	// The catalogs are validated the same way in both modes, so each mode covers one end of the supported versions.
	for mode, server := range map[string]string{"stopped": "postgres15", "running": "postgres18"} {
		space := tablespace(t, server)
		var all []func()
		for _, c := range ddlCases {
			c.script = strings.ReplaceAll(c.script, "$space", space)
			for scope := range strings.FieldsSeq(c.follows + " " + c.stops) {
				all = append(all, func() {
					t.Run(mode+"/"+c.name+"/"+scope, func(t *testing.T) { c.test(t, server, scope, mode == "running") })
				})
			}
		}
		concurrently(8, all)
	}
}

func (c ddlCase) test(t *testing.T, server, scope string, running bool) {
	m := newMigration(t, server, scope, c.partitioned)
	stops := strings.Contains(c.stops, scope)
	script := c.script
	if stops && running { // one transaction, so that the fix is for the final state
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
	same(t, "events", ids, m.events)
	if err := newSource(t, m.config()).Judge(t.Context(), m.at); err != nil {
		t.Errorf("false alarm: %v", err)
	}
}

// concurrently runs n functions at a time. Subtests that mostly wait need more than t.Parallel's one per CPU.
func concurrently(n int, all []func()) {
	var wg sync.WaitGroup
	running := make(chan struct{}, n)
	for _, f := range all {
		running <- struct{}{}
		wg.Go(func() { f(); <-running })
	}
	wg.Wait()
}

// Correcting the table's name in the settings continues the same stream, even if rows are deleted on insert.
func TestRenamedWhileStopped(t *testing.T) {
	for _, scope := range []string{"table", "all", "schema", "table, position without OIDs"} {
		t.Run(scope, func(t *testing.T) {
			scope, _, old := strings.Cut(scope, ",")
			m := newMigration(t, "postgres17", scope, false)
			if old {
				m.at = source.Position(regexp.MustCompile(`&(oids|ddl|validated)=[^&]*`).ReplaceAllString(string(m.at), ""))
			}
			m.run(t, `+app.outbox; ALTER TABLE app.outbox RENAME TO events; +app.events; DELETE FROM app.events`)
			c := m.config()
			c.Tables = []postgres.TableName{{Name: "events"}}
			m.source = another(t, c)
			ids, err := m.read(t, func() { m.run(t, "+app.events") }, m.hasLast)
			if err != nil {
				t.Fatal(err)
			}
			same(t, "events", ids, m.events)
		})
	}
}

// What a running stream has validated reaches its positions, and so survives a restart.
func TestValidatedChangesAreSaved(t *testing.T) {
	var all []func()
	for name, c := range map[string]struct{ running, stopped string }{
		"stays renamed": {`ALTER TABLE app.outbox RENAME TO events; +app.events`, `+app.events`},
		"replaced table becomes an archive": {`ALTER TABLE app.outbox RENAME TO archive; CREATE TABLE app.outbox` + outboxColumns,
			`INSERT INTO app.archive VALUES (99); ALTER TABLE app.outbox RENAME TO events; +app.events`},
		"old name recreated while the new one is in use": {`ALTER TABLE app.outbox RENAME TO events; +app.events; CREATE TABLE app.outbox` + outboxColumns, `+app.outbox; +app.events; +app.outbox`},
		"column altered twice":                           {`ALTER TABLE app.outbox ALTER payload TYPE text`, `ALTER TABLE app.outbox ALTER payload SET NOT NULL; +app.outbox`},
	} {
		all = append(all, func() {
			t.Run(name, func(t *testing.T) {
				m := newMigration(t, "postgres16", "all", false)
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
				same(t, "events", append(before, after...), m.events)
			})
		})
	}
	concurrently(len(all), all)
}

func TestAcceptedSwapDoesNotPublishTheBackfill(t *testing.T) {
	m := newMigration(t, "postgres17", "table", false)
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
	same(t, "events", ids, m.events)
}

// Waiting for one partition while holding the others could deadlock the application's maintenance.
func TestValidationLocksNoPartition(t *testing.T) {
	m := newMigration(t, "postgres17", "table", true)
	maintenance := m.session(t)
	exec(t, maintenance, `BEGIN`, `LOCK TABLE app.part`)
	defer exec(t, maintenance, `ROLLBACK`)
	if err := m.source.Judge(t.Context(), m.at); err != nil {
		t.Error(err)
	}
}

// A position loaded beside a running instance is soon before the slot's. That is no loss.
func TestJudgeBesideRunningInstance(t *testing.T) {
	d := newDatabase(t, "postgres17")
	r := open(t, d.config())
	loaded, slot := r.last, d.slots(t)
	d.Exec(t, insert(1))
	r.expect(t, "1")
	r.Confirm(r.last)
	harness.Eventually(t, "the slot advances", func() bool { return d.slots(t) != slot })
	if err := newSource(t, d.config()).Judge(t.Context(), loaded); err != nil {
		t.Error(err)
	}
}

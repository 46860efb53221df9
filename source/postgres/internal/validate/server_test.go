package validate

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
	"github.com/outboxd/outboxd/source/tenant"
)

type row = wiretest.Row

var (
	outbox  = pgsql.Table{Schema: "public", Name: "outbox"}
	events  = pgsql.Table{Schema: "public", Name: "events"}
	tenantA = pgsql.Table{Schema: "tenant_a", Name: "outbox"}
	tenantB = pgsql.Table{Schema: "tenant_b", Name: "outbox"}
)

const (
	outboxOID, tenantAOID, tenantBOID = 100, 200, 300

	checkpointLSN pglogrepl.LSN = 0x500
)

// scene is a server, a connector's settings and its stored position. In a new scene they agree, and a test changes one
// fact before it connects.
type scene struct {
	*wiretest.Server
	t *testing.T

	identity    replconn.Identity
	walEnd      pglogrepl.LSN
	history     string // of the timeline
	provider    string
	slot        *catalog.Slot
	publication publication
	tables      []*relation
	traces      []catalog.DDLTrace

	objects    catalog.Objects
	configured []pgsql.Table
	peer       string

	pos  position.Position
	logs *observer.ObservedLogs
}

type publication struct {
	oid           uint32 // 0 if it does not exist
	name, version string
	inserts       bool
}

type relation struct {
	oid      uint32
	name     pgsql.Table
	version  int
	entries  string // "" if it is not in the publication
	filtered bool
}

func newScene(t *testing.T) *scene {
	s := &scene{
		Server:      wiretest.NewServer(t),
		t:           t,
		identity:    replconn.Identity{System: "7001", Timeline: 2, Database: "shop"},
		walEnd:      0x900,
		slot:        &catalog.Slot{Plugin: "pgoutput", Database: "shop", Confirmed: 0x400},
		publication: publication{oid: 50, name: "pub", version: "700", inserts: true},
		objects:     catalog.Objects{Slot: "slot", Publication: "pub"},
		pos: position.Position{
			System: "7001", Timeline: 2, Database: "shop", Slot: "slot", Publication: 50, Fingerprint: "700",
			Validation: position.Validation{Validated: 0x450},
			LSN:        checkpointLSN,
		},
	}
	s.addTable(outboxOID, outbox)
	s.answerSessions()
	s.answerCatalog()
	return s
}

// addTable adds a table that is configured, published and covered by the position.
func (s *scene) addTable(oid uint32, name pgsql.Table) {
	entry := fmt.Sprint(oid + 1)
	s.tables = append(s.tables, &relation{oid: oid, name: name, entries: entry})
	s.configured = append(s.configured, name)

	fingerprint, oids := s.pos.PublicationFingerprint(), s.pos.FollowedOIDs()
	fingerprint.Tables[name], oids[oid] = entry, name
	s.pos.Fingerprint, s.pos.OIDs = fingerprint.String(), oids.String()
}

// addTenants makes tenantA and tenantB the second and third table.
func (s *scene) addTenants() {
	_, s.objects.Tenants = tenant.Select([]pgsql.Table{outbox, {Schema: "tenant_" + tenant.Wildcard, Name: "outbox"}})
	s.addTable(tenantAOID, tenantA)
	s.addTable(tenantBOID, tenantB)
}

// promote moves the server to the next timeline, which leaves that of the position at branch.
func (s *scene) promote(branch pglogrepl.LSN) {
	s.identity.Timeline = 3
	s.history = fmt.Sprintf("1\t0/100\tpromoted\n2\t%s\tpromoted\n", branch)
}

// on adds a rule that looks at the scene when the statement arrives.
func (s *scene) on(part string, rows func() []row) {
	s.Handle(part, func(string) ([]row, error) { return rows(), nil })
}

func (s *scene) answerSessions() {
	s.on("pg_backend_pid()", func() []row { return []row{{wiretest.PID, s.provider, "1700000000.5"}} })
	s.Answer("s(name, value)", row{"jit", "off"})
	s.Answer("'transaction_timeout'")
	s.on("IDENTIFY_SYSTEM", func() []row {
		return []row{{s.identity.System, s.identity.Timeline, s.walEnd, s.identity.Database}}
	})
	s.on("TIMELINE_HISTORY", func() []row { return []row{{"00000003.history", s.history}} })
	s.Fail("START_REPLICATION", "55000", "the server's own explanation")
}

// Parts of the queries of package catalog.
const (
	findTablesQuery = "concat(c.xmin, '/', n.xmin)"
	tracesQuery     = "WITH tree AS"
	patroniQuery    = "LIKE 'Patroni%'"
)

func (s *scene) answerCatalog() {
	s.on("pg_current_wal_flush_lsn()", func() []row { return []row{{s.walEnd}} })
	s.Answer(patroniQuery, row{false})
	s.Answer("c.relname = 'hypertable'", row{false})
	s.on("FROM pg_replication_slots s", func() []row {
		if s.slot == nil {
			return nil
		}
		slot := s.slot
		return []row{{slot.Plugin, slot.Database, slot.Confirmed, slot.Invalidated, slot.Status, 0, slot.ActiveApp, slot.TwoPhase, false}}
	})
	s.on(findTablesQuery, s.findTables)
	s.on(tracesQuery, func() []row { return wiretest.Rows(s.traces...) })

	pub := &s.publication
	s.on("SELECT oid, xmin::text FROM pg_publication", func() []row {
		if pub.oid == 0 || pub.name != s.objects.Publication {
			return nil
		}
		return []row{{pub.oid, pub.version}}
	})
	s.on("SELECT pubname::text, xmin::text FROM pg_publication", func() []row {
		if pub.oid == 0 || pub.oid != s.pos.Publication {
			return nil
		}
		return []row{{pub.name, pub.version}}
	})
	s.on("SELECT pubinsert", func() []row { return []row{{pub.inserts, true, false, false, ""}} })
	s.on("string_agg(r.oid::text", func() (rows []row) {
		for _, t := range s.tables {
			rows = append(rows, row{t.name.Schema, t.name.Name, t.entries, t.filtered, false})
		}
		return rows
	})
	s.on("FROM pg_publication_tables WHERE pubname", func() (rows []row) {
		for _, t := range s.tables {
			if t.entries != "" {
				rows = append(rows, row{t.name.Schema, t.name.Name})
			}
		}
		return rows
	})
	s.Handle("coalesce(min(oid::text), 'none')", func(statement string) ([]row, error) {
		for _, t := range s.tables {
			if strings.Contains(statement, fmt.Sprintf("prrelid = '%d'", t.oid)) {
				return []row{{t.entries}}, nil
			}
		}
		return []row{{"none"}}, nil
	})
}

func (s *scene) findTables() (rows []row) {
	for _, t := range s.tables {
		rows = append(rows, row{t.oid, t.name.Schema, t.name.Name, t.version})
	}
	return rows
}

// db returns an SQL session.
func (s *scene) db() *catalog.Conn { return &catalog.Conn{Conn: s.Connect(), Objects: s.objects} }

// validator returns a Validator whose connections were opened as a source opens them.
func (s *scene) validator() Validator {
	s.t.Helper()
	c := client.Client{URL: s.URL(), Application: "outboxd"}
	conn, err := c.Connect(s.t.Context(), nil)
	require.NoError(s.t, "connect", err)
	db := &catalog.Conn{Conn: conn, Objects: s.objects}
	s.t.Cleanup(db.Close)
	repl, err := replconn.Connect(s.t.Context(), c, replconn.Options{Slot: s.objects.Slot, Publication: s.objects.Publication})
	require.NoError(s.t, "connect for replication", err)
	s.t.Cleanup(repl.Close)
	s.TakeStatements()

	core, logs := observer.New(zap.WarnLevel)
	s.logs = logs
	return Validator{DB: db, Repl: repl, WALEnd: &replconn.WALEnd{}, Logger: zap.New(core), Peer: s.peer}
}

// outcome describes the expected result of a validation. The zero value expects success.
type outcome struct {
	code       string // of the fault
	found, fix string // parts of the fault's fields
	notInFix   string
}

func (want outcome) check(t *testing.T, err error) {
	t.Helper()
	if want.code == "" {
		expect.NoError(t, "validate", err)
		return
	}
	require.Fault(t, err, want.code)
	expect.Contains(t, "the fault", err.Error(), want.found)
	expect.Contains(t, "the fix", fault.As(err).Fix.String(), want.fix)
	if want.notInFix != "" {
		expect.Lacks(t, "the fix", fault.As(err).Fix.String(), want.notInFix)
	}
}

package records

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// eventColumns are those of an outbox without a key.
const eventColumns = `id bigint NOT NULL, aggregate_type text, aggregate_id text, event_type text, payload jsonb`

func (w writer) publishesUpdates() bool {
	w.T.Helper()
	return w.QueryString("SELECT bool_or(pubupdate)::text FROM pg_publication") == "true"
}

// requireUpdatable fails if Postgres refuses to update a table, which it does even if there are no rows.
func (w writer) requireUpdatable(table string) {
	w.T.Helper()
	w.run("UPDATE " + table + " SET payload = payload")
}

// Each table gets a publication in each way, and its UPDATE must go on working.
//
//test:tier databases
func TestNewPublicationHasUpdatesWhereTheyAreSafe(t *testing.T) {
	t.Parallel()
	t.Run("postgres", func(t *testing.T) {
		const (
			keyed       = "CREATE TABLE t (" + eventColumns + ", PRIMARY KEY (id))"
			keyless     = "CREATE TABLE t (" + eventColumns + ")"
			partitioned = " PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF t DEFAULT"
			generated   = "; ALTER TABLE t ADD twice bigint NOT NULL GENERATED ALWAYS AS (2 * id) STORED"
			uniqueIndex = "; CREATE UNIQUE INDEX i ON t (id); ALTER TABLE t REPLICA IDENTITY USING INDEX i"
		)
		w := newWriter(t, e2e.On("postgres"), "")
		w.Set("OUTBOXD_TABLES=outbox,t", "OUTBOXD_POSTGRES_PUBLICATION=p$$")
		printed, _, _ := strings.Cut(w.Run(0, "setup", "--dry-run"), "\n--")
		for name, c := range map[string]struct {
			table string
			safe  bool
		}{
			"primary key":              {keyed, true},
			"generated column":         {keyed + generated, true},
			"whole row":                {keyless + "; ALTER TABLE t REPLICA IDENTITY FULL", true},
			"index":                    {keyless + uniqueIndex, true},
			"partitioned":              {keyed + partitioned, true},
			"no key":                   {keyless, false},
			"deferrable key":           {keyless + "; ALTER TABLE t ADD PRIMARY KEY (id) DEFERRABLE", false},
			"generated key":            {keyless + generated + "; ALTER TABLE t ADD PRIMARY KEY (twice)", false},
			"whole row, generated":     {keyed + generated + "; ALTER TABLE t REPLICA IDENTITY FULL", false},
			"no identity":              {keyed + "; ALTER TABLE t REPLICA IDENTITY NOTHING", false},
			"dropped index":            {keyed + uniqueIndex + "; DROP INDEX i", false},
			"child":                    {keyed + "; CREATE TABLE child () INHERITS (t)", false},
			"partition, no identity":   {keyed + partitioned + "; ALTER TABLE part REPLICA IDENTITY NOTHING", false},
			"key only in a partition":  {keyless + partitioned + "; ALTER TABLE part ADD PRIMARY KEY (id)", false},
			"whole row only in parent": {keyless + partitioned + "; ALTER TABLE t REPLICA IDENTITY FULL", false},
		} {
			w.run(c.table + "; ALTER TABLE t OWNER TO cdc; DO $$ BEGIN ALTER TABLE IF EXISTS child OWNER TO cdc; END $$")
			for way, create := range map[string]func(){
				"setup":           func() { w.Run(0, "setup") },
				"setup --dry-run": func() { w.run(printed) },
			} {
				create()
				expect.Equal(t, fmt.Sprintf("%s: the publication of %s has updates", name, way), w.publishesUpdates(), c.safe)
				w.requireUpdatable("t")
				w.run(`DROP PUBLICATION "p$$"`)
			}
			w.run("DROP TABLE t CASCADE")
		}

		w.Set("OUTBOXD_TABLES=outbox")
		for setting, want := range map[string]bool{
			"OUTBOXD_MARK_DELIVERED=published_at = now()": true,
			"OUTBOXD_ON_UPDATE=ignore":                    false,
			"OUTBOXD_TABLES=outbo*":                       false,
		} {
			c := w.Command(setting)
			c.Args = []string{"setup"}
			require.Equal(t, setting+": the exit code", harness.Start(t, c).Wait(t), 0)
			expect.Equal(t, setting+": the publication has updates", w.publishesUpdates(), want)
			w.run(`DROP PUBLICATION "p$$"`)
		}

		manual := harness.Statements(e2e.CodeBlocks(t, "operate/production.md", "Postgres", "sql")[1])[0]
		w.run(manual)
		expect.Equal(t, "the manual's publication has updates", w.publishesUpdates(), true)
		w.run("DROP PUBLICATION outbox", keyless, "CREATE TABLE parent (id int PRIMARY KEY) PARTITION BY RANGE (id)")
		_, err := w.conn.ExecContext(t.Context(), strings.ReplaceAll(manual, "outbox", "t"))
		expect.Contains(t, "the manual's statement for a table without a key", fmt.Sprint(err), "has no primary key")
		w.run(strings.ReplaceAll(manual, "outbox", "parent"), "DROP PUBLICATION parent")

		w.Set("OUTBOXD_AUTO_SETUP=false")
		w.Paste(w.Problem("pg.publication").Commands...)
		expect.Equal(t, "the publication that check prints has updates", w.publishesUpdates(), true)
	})
}

// A warning is due only if its statement is safe, and the operator has not chosen the rows as they were inserted.
//
//test:tier databases
func TestCheckOffersUpdatesOnlyWhereTheyAreSafe(t *testing.T) {
	t.Parallel()
	t.Run("postgres", func(t *testing.T) {
		w := newWriter(t, e2e.On("postgres"), "")
		w.Set("OUTBOXD_POSTGRES_PUBLICATION=given")
		w.run("CREATE TABLE keyless (" + eventColumns + ")")
		unsafe := []string{"TABLE outbox, keyless", "ALL TABLES"}
		if !strings.HasPrefix(w.QueryString("SHOW server_version"), "14") {
			unsafe = append(unsafe, "TABLES IN SCHEMA public", "TABLE outbox WHERE (event_type <> 'private')",
				"TABLE outbox (id, aggregate_type, aggregate_id, event_type, payload)")
		}
		for _, tables := range unsafe {
			w.run("CREATE PUBLICATION given FOR " + tables + " WITH (publish = 'insert')")
			expect.Equal(t, "the warning for "+tables, w.Problem("pg.updates").Found, "")
			w.run("DROP PUBLICATION given")
		}

		w.run("CREATE PUBLICATION given FOR TABLE outbox WITH (publish = 'insert, truncate')")
		expect.Equal(t, "the warning with ignore", w.CopyWith("OUTBOXD_ON_UPDATE=ignore").Problem("pg.updates").Found, "")
		w.Paste(w.Problem("pg.updates").Commands...) // before the first start, that needs no recovery
		expect.Equal(t, "the operations", w.QueryString("SELECT concat(pubinsert, pubupdate, pubdelete, pubtruncate) FROM pg_publication"), "ttft")
		expect.Equal(t, "the warning after its fix", w.Problem("pg.updates").Found, "")

		w.run("ALTER TABLE outbox DROP CONSTRAINT outbox_pkey")
		w.Paste(w.Problem("pg.updates").Commands...)
		w.requireUpdatable("outbox")
	})
}

func TestKeylessTableIsNotAddedToAPublicationWithUpdates(t *testing.T) {
	t.Parallel()
	w := newWriter(t, e2e.On("postgres"), "")
	w.WithName()
	w.StartActive().Stop(t)
	const create = "CREATE TABLE %s (" + eventColumns + "); ALTER TABLE %[1]s OWNER TO cdc"
	requireRefusal := func(table string, args ...string) *harness.Process {
		t.Helper()
		p := harness.Start(t, w.CommandWithArgs(args...))
		e2e.RequireExit(t, p, 2, "table_unusable", "no usable primary key")
		w.requireUpdatable(table)
		return p
	}

	w.run(fmt.Sprintf(create, "added"))
	w.Set("OUTBOXD_TABLES=outbox,added")
	requireRefusal("added", "run")
	requireRefusal("added", "setup")
	w.Paste(w.Problem("pg.publication").Commands...)
	p := w.StartActive()
	w.commit(fmt.Sprintf("INSERT INTO added VALUES (1, '%s', 'added', 'made', '{}')", w.Types[0]), "UPDATE added SET payload = "+state("second"))
	w.requirePublished(map[string]int{"added:second": 1})
	p.Stop(t)

	// A migration replaces the table with one that has no key.
	w.run("DROP TABLE added", fmt.Sprintf(create, "added"))
	p = w.Start()
	e2e.RequireExit(t, p, 3, "publication_lost", "outboxd recover")
	e2e.RequireText(t, p.Log(), "ADD TABLE", false)
	requireRefusal("added", "recover", "--yes")
	w.run("ALTER TABLE added ADD PRIMARY KEY (id)")
	w.Run(0, "recover", "--yes", "--accept-gap", "replaced")
	w.requireUpdatable("added")
	w.StartActive().Stop(t)
}

// The steps of check's warning, beside a pair. It is paused while the application writes, so that the log holds events
// from before the publication had updates. The cases are named for what the application does to its rows.
//
//test:tier nightly=deletes,erases
func TestPrintedStepsAddUpdatesBesideAPair(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		write  func(w writer, key string) []string
		gap    bool // recover cannot rule out a loss
		erases bool // verify reports its rows as altered
	}{
		"completes": {write: func(w writer, key string) []string {
			return []string{w.insert(key, ""), "SAVEPOINT s", set(key, "committed"), "RELEASE s"}
		}},
		"deletes": {gap: true, write: func(w writer, key string) []string {
			return []string{w.insert(key, "committed"), "DELETE FROM outbox"}
		}},
		"erases": {erases: true, write: func(w writer, key string) []string {
			return []string{w.insert(key, "committed"), set(key, "")}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWriter(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, "insert")
			w.Set("OUTBOXD_ON_STOP=hold")
			standbyAddr := "OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t)
			w.WithShortTimers().EnableCommands()
			active, standby := w.StartActive(), w.Start(standbyAddr)
			standby.WaitCode(t, "/readyz", http.StatusOK)
			w.commit(w.insert("before", "committed"))
			w.requirePublished(map[string]int{"before:committed": 1})
			steps := w.Problem("pg.updates").Commands
			require.Equal(t, "the number of commands", len(steps), 3)

			w.Run(0, "pause", "--yes", "--reason", "test")
			w.commit(c.write(w, "waiting")...)
			w.Paste(steps[0])
			w.commit(c.write(w, "between")...)
			if c.gap {
				w.Paste(steps[2])
			} else {
				w.Paste(steps[1])
			}
			harness.Eventually(t, "either instance has the lease again, and resumes", func() bool {
				return slices.ContainsFunc([]harness.Command{w.Command(), w.Command(standbyAddr)}, func(c harness.Command) bool {
					c.Args = []string{"resume", "--yes"}
					return harness.Start(t, c).Wait(t) == 0
				})
			})
			w.commit(c.write(w, "after")...)
			w.requirePublished(map[string]int{"before:committed": 1, "waiting:committed": 1, "between:committed": 1, "after:committed": 1})
			expect.Equal(t, "the warning after its fix", w.Problem("pg.updates").Found, "")
			active.WaitCode(t, "/readyz", http.StatusOK)
			standby.WaitCode(t, "/readyz", http.StatusOK)
			if !c.erases {
				w.Verify(0, "--wait")
			}
		})
	}
}

// Hibernate's one-way @OneToMany inserts the event without its key.
func TestNullKeyNamesThePublicationOfInserts(t *testing.T) {
	t.Parallel()
	w := newWriter(t, e2e.On("postgres"), "insert")
	w.run("ALTER TABLE outbox ALTER aggregate_id DROP NOT NULL")
	p := w.StartActive()
	w.commit(w.keyLater("order", "first")...)
	w.commit(w.insert("order", "second"))
	e2e.RequireExit(t, p, 4, "event_refused", "the publication must include updates", "outboxd check")

	w.Paste(w.Problem("pg.updates").Commands...)
	p = w.StartActive()
	w.commit(w.keyLater("order", "third")...)
	w.requirePublished(map[string]int{"order:first": 1, "order:second": 1, "order:third": 1})
	w.Verify(0, "--wait")

	// Now a NULL key is the row's own.
	w.commit(w.keyLater("order", "fourth")[0])
	e2e.RequireExit(t, p, 4, "event_refused")
	e2e.RequireText(t, p.Log(), "must include updates", false)
}

// The server does not show which transaction a savepoint belongs to, so a spot check can only warn.
func TestAlteredRowNamesThePublicationOfInserts(t *testing.T) {
	t.Parallel()
	w := newWriter(t, e2e.On("postgres"), "insert")
	p := w.StartActive()
	w.commit("SAVEPOINT s", w.insert("nested", ""), set("nested", "second"), "RELEASE s")
	p.WaitLog(t, "The publication has no updates", 0)
	p.Stop(t)
	e2e.RequireText(t, w.RunProcess(1, "verify").Log(), "the publication has only inserts", true)
}

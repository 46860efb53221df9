package mysqlsource

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

const (
	ddlColumns    = " (id INT NOT NULL, a VARCHAR(20), b VARCHAR(20), note TEXT, created DATETIME)"
	ddlReordered  = " (id INT NOT NULL, b VARCHAR(20), a VARCHAR(20), note TEXT, created DATETIME)"
	ddlPartitions = "ALTER TABLE outbox PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (0), PARTITION p1 VALUES LESS THAN (1000))"
)

// ddlCase is a script that runs between two inserts into the outbox. In its steps, "+t" inserts a row into t that must
// be published, and "-t" one that must not. $db is the outbox's database and $other a second one.
type ddlCase struct {
	name, flavor string
	on           string // its servers, unless the run is long
	steps        []string
	destroys     bool // the definition that the first row was written with no longer exists afterwards
}

var ddlCases = []ddlCase{
	{name: "ALTER RENAME", on: "mysql", steps: []string{"ALTER TABLE outbox RENAME TO events", "+events", "ALTER TABLE events ADD INDEX (a), RENAME outbox"}},
	{name: "RENAME in steps", on: "mysql-nogtid", steps: []string{"RENAME TABLE outbox TO x, x TO y", "+y", "RENAME TABLE y TO `z.é, &`", "+`z.é, &`", "RENAME TABLE `z.é, &` TO outbox", "CREATE TABLE y LIKE outbox", "-y"}},
	{name: "another database", on: "mariadb-defaults", steps: []string{"RENAME TABLE outbox TO $other.outbox", "+$other.outbox", "ALTER TABLE $other.outbox RENAME AS x", "+x", "RENAME TABLE x TO outbox"}},
	{name: "IF EXISTS and WAIT", on: "mariadb-defaults", flavor: "mariadb", steps: []string{"RENAME TABLE IF EXISTS outbox WAIT 5 TO x", "+x", "ALTER TABLE IF EXISTS x NOWAIT RENAME TO outbox"}},
	{name: "view with the old name", on: "mysql mariadb-defaults", steps: []string{"RENAME TABLE outbox TO x", "CREATE VIEW outbox AS SELECT * FROM x", "+outbox", "DROP VIEW outbox", "RENAME TABLE x TO outbox"}},
	{name: "old name recreated", on: "mysql-nogtid", steps: []string{"RENAME TABLE outbox TO x", "+x", "CREATE TABLE IF NOT EXISTS outbox" + ddlReordered, "+x"}},
	{name: "archived", on: "mariadb-defaults", steps: []string{"RENAME TABLE outbox TO archive", "CREATE TABLE outbox LIKE archive", "-archive"}},
	{name: "archived and trimmed", on: "mysql", steps: []string{"+outbox", "RENAME TABLE outbox TO archive", "DELETE FROM archive", "CREATE TABLE outbox LIKE archive", "-archive"}},
	{name: "gh-ost", on: "mysql-nogtid", steps: []string{
		"CREATE TABLE _outbox_gho LIKE outbox", "ALTER TABLE _outbox_gho MODIFY b VARCHAR(20) AFTER id", "-_outbox_gho", "+outbox", "CREATE TABLE _outbox_del (id INT)", "DROP TABLE _outbox_del",
		"rename /* gh-ost */ table `$db`.`outbox` to `$db`.`_outbox_del`, `$db`.`_outbox_gho` to `$db`.`outbox`", "-_outbox_del",
	}},
	{name: "gh-ost in two steps", on: "mariadb-defaults", steps: []string{"CREATE TABLE _outbox_gho" + ddlReordered, "ALTER TABLE outbox RENAME _outbox_del", "-_outbox_gho", "ALTER TABLE _outbox_gho RENAME outbox", "-_outbox_del"}},
	{name: "swap of a renamed table", on: "mysql-nogtid", steps: []string{"RENAME TABLE outbox TO x", "+x", "CREATE TABLE y" + ddlReordered, "RENAME TABLE x TO z", "RENAME TABLE y TO x", "+x", "RENAME TABLE x TO outbox"}},
	{name: "pt-osc", on: "mysql-nogtid mariadb-defaults", destroys: true, steps: []string{
		"CREATE TABLE _outbox_new LIKE outbox", "CREATE TRIGGER pt_osc_ins AFTER INSERT ON outbox FOR EACH ROW REPLACE INTO _outbox_new (id, a, b) VALUES (NEW.id, NEW.a, NEW.b)",
		"+outbox", "RENAME TABLE outbox TO _outbox_old, _outbox_new TO outbox", "DROP TABLE _outbox_old",
	}},
	{name: "DROP TABLE", on: "mysql mariadb-defaults", destroys: true, steps: []string{"DROP TABLE outbox", "CREATE TABLE outbox" + ddlColumns}},
	{name: "CREATE OR REPLACE", on: "mariadb-defaults", flavor: "mariadb", destroys: true, steps: []string{"CREATE OR REPLACE TABLE outbox" + ddlColumns}},
	{name: "DROP DATABASE", on: "mysql-nogtid", destroys: true, steps: []string{"DROP DATABASE $db; CREATE DATABASE $db; USE $db", "CREATE TABLE outbox" + ddlColumns}},
	{name: "storage", on: "mysql-nogtid mariadb-defaults", steps: []string{
		"DO SLEEP(1.1)", // CREATE_TIME has a resolution of one second
		"ALTER TABLE outbox ENGINE=InnoDB", "+outbox", "REPAIR TABLE outbox", "ALTER TABLE outbox ENGINE InnoDB", "+outbox", "ALTER TABLE outbox FORCE, ALGORITHM=COPY", "TRUNCATE outbox",
	}},
	{name: "OPTIMIZE", on: "mysql-nogtid", steps: []string{"DO SLEEP(1.1)", "OPTIMIZE TABLE outbox", "ANALYZE TABLE outbox"}},
	{name: "indexes", on: "mariadb-defaults", steps: []string{
		"ALTER TABLE outbox ADD PRIMARY KEY (id), ADD INDEX i (a, b)", "+outbox", "ALTER TABLE outbox RENAME INDEX i TO j", "DROP INDEX j ON outbox", "CREATE UNIQUE INDEX k ON outbox (id, a)",
		"ALTER TABLE outbox ADD CONSTRAINT positive CHECK (id > 0), DROP KEY k", "CREATE TABLE child (outbox INT, FOREIGN KEY (outbox) REFERENCES outbox (id))",
	}},
	{name: "functional index", on: "mysql-nogtid", flavor: "mysql", steps: []string{"ALTER TABLE outbox ADD INDEX i ((id + 1))", "+outbox", "ALTER TABLE outbox ALTER INDEX i INVISIBLE", "DROP INDEX i ON outbox"}},
	{name: "hash index", on: "mariadb-defaults", flavor: "mariadb", steps: []string{"ALTER TABLE outbox ADD UNIQUE i (note), ADD UNIQUE j (note, a)", "+outbox", "DROP INDEX i ON outbox"}},
	{name: "options", on: "mysql-nogtid", steps: []string{
		"ALTER TABLE outbox COMMENT 'a, DROP b' ROW_FORMAT=COMPACT, AUTO_INCREMENT=7, STATS_PERSISTENT=1", "+outbox", "ALTER TABLE outbox DEFAULT CHARACTER SET latin1",
		"ALTER TABLE outbox ALTER COLUMN a SET DEFAULT 'x'", "ALTER TABLE outbox MODIFY created DATETIME COMMENT 'UTC'",
	}},
	{name: "column comment", on: "mysql-nogtid", flavor: "mysql", steps: []string{"ALTER TABLE outbox MODIFY a VARCHAR(20) COMMENT 'x', CHANGE id `id` INT NOT NULL COMMENT 'y'"}},
	{name: "partitions", on: "mysql-nogtid", steps: []string{
		ddlPartitions, "+outbox", "ALTER TABLE outbox ADD PARTITION (PARTITION p2 VALUES LESS THAN (2000))", "ALTER TABLE outbox TRUNCATE PARTITION p0, p1", "+outbox",
		"ALTER TABLE outbox REORGANIZE PARTITION p1, p2 INTO (PARTITION p1 VALUES LESS THAN MAXVALUE)", "ALTER TABLE outbox DROP PARTITION p0", "+outbox", "ALTER TABLE outbox REBUILD PARTITION p1",
		"ALTER TABLE outbox PARTITION BY HASH (id) PARTITIONS 2", "ALTER TABLE outbox COALESCE PARTITION 1", "ALTER TABLE outbox REMOVE PARTITIONING",
	}},
	{name: "EXCHANGE PARTITION", on: "mariadb-defaults", steps: []string{ddlPartitions, "CREATE TABLE archive" + ddlColumns, "+outbox", "ALTER TABLE outbox EXCHANGE PARTITION p1 WITH TABLE archive", "-archive"}},
	{name: "CONVERT PARTITION", on: "mariadb-defaults", flavor: "mariadb", steps: []string{
		ddlPartitions, "ALTER TABLE outbox CONVERT PARTITION p1 TO TABLE archive", "-archive", "ALTER TABLE outbox CONVERT TABLE archive TO PARTITION p1 VALUES LESS THAN (1000)",
	}},
}

// No statement that changes a table's name, database or storage loses a row, or stops the stream. Without column lists,
// one that destroys the definition of unread rows does stop it.
func TestDDL(t *testing.T) {
	t.Parallel()
	for _, c := range ddlCases {
		for _, server := range narrowed(schemaSources, strings.Fields(c.on)...) {
			if c.flavor == "" || c.flavor == flavor(server) {
				t.Run(server+"/"+c.name, func(t *testing.T) {
					t.Parallel()
					c.run(t, server)
				})
			}
		}
	}
}

// run has three readers follow the script: one keeps running, one restarts after every step, and one starts at the end.
func (c ddlCase) run(t *testing.T, server string) {
	d := newDatabase(t, server, "CREATE TABLE outbox"+ddlColumns)
	other := newDatabase(t, server, "CREATE TABLE steps (id INT)") // a row in it yields a position after each step
	reader := func(name string) *mysql.Source {
		config := d.config()
		config.Name += name
		config.URL = withoutTLS(config.URL) // thousands of connections in all
		config.Tables = append(config.Tables, source.TableName{Schema: other.name, Name: "steps"})
		return newSource(t, config)
	}
	stopped, restarted := reader("-s"), reader("-r")
	first := begin(t, stopped)
	running, saved := sourcesuite.Open(t, reader(""), first), first
	w, names := d.session(t), strings.NewReplacer("$db", d.name, "$other", other.name)
	steps := slices.Concat([]string{"+outbox"}, c.steps, []string{"+outbox"})
	var all []string
	for i, step := range steps {
		id := strconv.Itoa(i + 1)
		var want []string
		if step[0] == '+' {
			want, all = append(want, id), append(all, id)
		}
		if step[0] == '+' || step[0] == '-' {
			step = fmt.Sprintf("INSERT INTO %s (id, a, b) VALUES (%s, 'a', 'b')", step[1:], id)
		}
		for statement := range strings.SplitSeq(names.Replace(step), ";") {
			w.exec(t, statement)
		}
		other.exec(t, "INSERT INTO steps VALUES ("+id+")")
		d.expectUntilStep(t, "running", running, i+1, want)
		st := sourcesuite.Open(t, restarted, saved)
		saved = d.expectUntilStep(t, "restarted", st, i+1, want)
		_ = st.Close(t.Context())
	}
	st := sourcesuite.Open(t, stopped, first)
	d.expectUntilStep(t, "stopped", st, len(steps), all)
	_ = st.Close(t.Context())
	if c.destroys && !logsColumnNames(server) {
		first = withoutColumnLists(t, first)
		d.runPrintedSQL(t, streamStops(t, stopped, first, fault.CodeSchemaUnknown))
		d.expectUntilStep(t, "without column lists", sourcesuite.Open(t, stopped, first), len(steps), all)
	}
}

// expectUntilStep reads up to the marker of a step and compares the outbox rows before it.
func (d testDB) expectUntilStep(t *testing.T, reader string, st database.Stream, step int, want []string) source.Position {
	t.Helper()
	var got []string
	for {
		read, at := rows(t, st, 1)
		for i, id := range sourcesuite.IDs(read) {
			switch r := read[i]; {
			case r.Table.Name != "steps":
				got = append(got, id)
				if a := r.Values[r.Table.Column("a")].Data; string(a) != "a" || r.Table.String() != d.name+".outbox" {
					t.Errorf("%s: row %s has table %s and %q in column a", reader, id, r.Table, a)
				}
			case id == strconv.Itoa(step):
				if !slices.Equal(got, want) {
					t.Fatalf("%s: step %d: rows %v, want %v", reader, step, got, want)
				}
				return at
			}
		}
	}
}

package pgsource

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// restart returns the position that replaces lost, as `outboxd recover` finds it.
func restart(t *testing.T, s *postgres.Source, lost source.Position) source.Position {
	t.Helper()
	plan, err := s.PlanRestart(t.Context(), lost, true)
	if err == nil && plan.From == "" {
		plan.From, err = s.Restart(t.Context())
	}
	if err != nil {
		t.Fatalf("restart: %v", err)
	}
	return plan.From
}

// Each case starts with row 1 delivered but not confirmed, and row 2 undelivered. Row 3 follows the damage.
func TestPlanRestart(t *testing.T) {
	t.Parallel()
	const replace = `[drop slot "$" create slot "$"]`
	d := emptyDatabase(t)
	for name, c := range map[string]struct {
		damage    string // SQL, in which $ is the name of the slot and the publication
		lost      func(source.Position) source.Position
		ignoreLog bool
		want      string // the rows after From and the plan's flags, or the plan's changes
	}{
		"valid":                 {want: "[2 3] complete"},
		"log ignored":           {ignoreLog: true, want: replace},
		"checkpoint missing":    {lost: func(source.Position) source.Position { return "" }, want: "[1 2 3] complete"},
		"checkpoint unreadable": {lost: func(source.Position) source.Position { return "pg1?%" }, want: "[1 2 3] complete"},
		"restored server":       {lost: func(at source.Position) source.Position { return change(at, "lsn=", "lsn=FF") }, want: "[1 2 3]"},
		"another cluster":       {lost: func(at source.Position) source.Position { return change(at, "system=", "system=9") }, want: replace},
		"another kind":          {lost: func(source.Position) source.Position { return "mysql1?x" }, want: replace},
		"slot moved":            {damage: `SELECT pg_replication_slot_advance('$', pg_current_wal_lsn())`, want: "[3]"},
		"slot gone":             {damage: `SELECT pg_drop_replication_slot('$')`, want: `[create slot "$"]`},
		"publication altered":   {damage: `ALTER PUBLICATION $ DROP TABLE outbox; INSERT INTO outbox VALUES (9); ALTER PUBLICATION $ ADD TABLE outbox`, want: "[2 3] holes"},
		"publication dropped":   {damage: `DROP PUBLICATION $`, want: `[create publication "$" drop slot "$" create slot "$"]`},
		"publication recreated": {damage: `DROP PUBLICATION $; CREATE PUBLICATION $ FOR TABLE outbox`, want: "[2 3] holes"},
		"publication newer than the slot": {damage: `DROP PUBLICATION $; INSERT INTO outbox VALUES (9); CREATE PUBLICATION $ FOR TABLE outbox`,
			lost: func(source.Position) source.Position { return "" }, want: replace},
		"publication emptied": {damage: `ALTER TABLE outbox REPLICA IDENTITY FULL; ALTER PUBLICATION $ DROP TABLE outbox; ALTER PUBLICATION $ SET (publish = 'update')`,
			want: `[ALTER PUBLICATION "$" SET (publish = 'insert, update') ALTER PUBLICATION "$" ADD TABLE ONLY "public"."outbox" drop slot "$" create slot "$"]`},
	} {
		t.Run(name, func(t *testing.T) {
			d.reset(t)
			d.createOutbox(t, smallTable)
			cfg := d.config()
			s := newSource(t, cfg)
			first := begin(t, s)
			d.write(t, true, "1")
			lost := sourcesuite.Read(t, s, first).Until(1).Close()
			d.write(t, true, "2")
			for statement := range strings.SplitSeq(strings.ReplaceAll(c.damage, "$", d.slot), ";") {
				d.Exec(t, statement)
			}
			d.write(t, true, "3")
			if c.lost != nil {
				lost = c.lost(lost)
			}

			cfg.AutoSetup, cfg.Failover = false, atLeast(t, "17") && strings.Contains(c.want, "create slot")
			before := d.slots(t)
			plan, err := newSource(t, cfg).PlanRestart(t.Context(), lost, !c.ignoreLog)
			if after := d.slots(t); err != nil || after != before {
				t.Fatalf("plan: %v; the slot changed from %s to %s", err, before, after)
			}
			s = newProcess(t, cfg)
			if got := strings.ReplaceAll(describePlan(t, s, plan), d.slot, "$"); got != c.want {
				t.Errorf("the plan is %s, want %s", got, c.want)
			}
			if plan.From == "" {
				for range 2 { // the second time as after a crash
					if plan.From, err = s.Restart(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
				d.write(t, true, "4")
				sourcesuite.RequireUnread(t, s, plan.From, "4")
				if cfg.Failover && d.Int(t, `SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1 AND failover`, d.slot) != 1 {
					t.Error("the new slot is not a failover slot")
				}
			}
			d.write(t, true, "5")
			readUntil(t, sourcesuite.Open(t, s, plan.From), "5")
		})
	}
}

func describePlan(t *testing.T, s *postgres.Source, plan database.Restart) string {
	t.Helper()
	if plan.From == "" {
		return fmt.Sprint(plan.Changes)
	}
	rows, err := sourcesuite.Unread(t, s, plan.From)
	if err != nil {
		t.Fatal(err)
	}
	text := fmt.Sprint(sourcesuite.IDs(rows))
	if plan.Complete {
		text += " complete"
	}
	if plan.Holes {
		text += " holes"
	}
	return text
}

// The new position has no cursor and covers every table, so the rows that were still to be read are not in the log.
func TestPlanRestartDuringSnapshot(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	d.Exec(t, insert(1))
	c := d.config()
	at := beginSnapshot(t, newSource(t, c))
	d.Exec(t, insert(2))
	expect := func(want string, tables int) {
		t.Helper()
		s := newSource(t, c)
		plan, err := s.PlanRestart(t.Context(), at, true)
		if err != nil {
			t.Fatal(err)
		}
		covered, err := s.CoveredTables(t.Context(), plan.From)
		if got := describePlan(t, s, plan); got != want || err != nil || len(covered) != tables {
			t.Errorf("the plan is %s, want %s; it covers %v, %v", got, want, covered, err)
		}
	}
	expect("[2]", 1)
	d.Exec(t, `CREATE TABLE more (LIKE outbox); ALTER PUBLICATION `+d.slot+` ADD TABLE more`)
	d.Exec(t, `INSERT INTO more VALUES (3, 'a')`)
	c.Tables = append(c.Tables, source.TableName{Name: "more"})
	expect("[2 3] holes", 2)
}

// PlanRestart reports what Restart would refuse, and neither changes the slot.
func TestRestartRefusals(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	c := d.config()
	at := begin(t, newSource(t, c))
	refused := func(code, mention string) {
		t.Helper()
		before, s := d.slots(t), newProcess(t, c)
		_, planErr := s.PlanRestart(t.Context(), at, false)
		_, err := s.Restart(t.Context())
		for _, err := range []error{planErr, err} {
			if f := asFault(t, err); f.Code != code || !strings.Contains(f.Summary()+f.Fix.String(), mention) {
				t.Errorf("want %s with %q: %v; %s", code, mention, f, f.Fix)
			}
		}
		if after := d.slots(t); after != before {
			t.Errorf("the slot changed from %s to %s", before, after)
		}
	}

	mistyped := d.config()
	mistyped.Publication = "typo"
	if _, err := newSource(t, mistyped).PlanRestart(t.Context(), at, true); !strings.Contains(asFault(t, err).Fix.String(), "OUTBOXD_POSTGRES_PUBLICATION") {
		t.Errorf("a mistyped publication: %v", err)
	}

	other := sourcesuite.Read(t, newProcess(t, c), at).CaughtUp()
	refused(fault.CodeNameTaken, "in use by")
	other.Close()

	d.Exec(t, `ALTER TABLE outbox OWNER TO postgres; ALTER PUBLICATION `+d.slot+` DROP TABLE outbox`)
	refused(fault.CodeGrantMissing, "ADD TABLE")
	d.Exec(t, `DROP PUBLICATION `+d.slot)
	refused(fault.CodeGrantMissing, "CREATE PUBLICATION")
	owner := d.config()
	var role string
	role, owner.URL = d.role(t, "NOREPLICATION")
	d.Exec(t, `GRANT CREATE ON DATABASE `+d.Name+` TO `+role+`; ALTER TABLE outbox OWNER TO `+role)
	if err := newSource(t, owner).RepairPublication(t.Context()); err != nil {
		t.Fatal(err)
	}
	restart(t, newProcess(t, c), at)

	d.Exec(t, `SELECT pg_drop_replication_slot($1)`, d.slot)
	d.Exec(t, `SELECT pg_create_logical_replication_slot($1, 'test_decoding')`, d.slot)
	refused(fault.CodeNameTaken, "test_decoding")
	d.Exec(t, `SELECT pg_drop_replication_slot($1)`, d.slot)
	elsewhere := harness.NewPostgres(t, d.Service())
	elsewhere.Exec(t, `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, d.slot)
	refused(fault.CodeNameTaken, elsewhere.Name)
	elsewhere.Exec(t, `SELECT pg_drop_replication_slot($1)`, d.slot)

	d.fillSlots(t)
	refused(fault.CodeServerSetting, "max_replication_slots")
}

package catalog

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

var (
	inherited = ChildTable{Schema: "archive", Name: "Outbox.1", ParentSchema: "public", ParentName: "outbox"}
	unlogged  = ChildTable{Schema: "public", Name: "p1", ParentSchema: "public", ParentName: "outbox", Partition: true}
	foreign   = ChildTable{Schema: "public", Name: "p2", ParentSchema: "public", ParentName: "p", Partition: true, Foreign: true}
)

// An inheritance child is published if OUTBOXD_TABLES lists it. A partition never is.
func TestChildTableIsConfigured(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		table pgsql.Table
		child ChildTable
		want  bool
	}{
		"qualified":      {pgsql.Table{Schema: "archive", Name: "Outbox.1"}, inherited, true},
		"bare":           {pgsql.Table{Name: "Outbox.1"}, inherited, true},
		"another schema": {pgsql.Table{Schema: "public", Name: "Outbox.1"}, inherited, false},
		"partition":      {pgsql.Table{Schema: "public", Name: "p1"}, unlogged, false},
	} {
		if c.child.isConfigured([]pgsql.Table{{Name: "outbox"}, c.table}) != c.want {
			t.Errorf("%s: want %t", name, c.want)
		}
	}
}

func TestChildTableExplanations(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		child      ChildTable
		found, fix string // substrings
	}{
		{inherited, `"archive"."Outbox.1" inherits from "public"."outbox"`, `: ALTER TABLE "archive"."Outbox.1" NO INHERIT "public"."outbox"`},
		{unlogged, `"public"."p1" of "public"."outbox" is unlogged`, `ALTER TABLE "public"."p1" SET LOGGED`},
		{foreign, `"public"."p2" of "public"."p" is a foreign table`, `ALTER TABLE "public"."p" DETACH PARTITION "public"."p2"`},
	} {
		if found, fix := c.child.Explain(); !strings.Contains(found, c.found) || !strings.HasSuffix(fix.String(), c.fix+";") {
			t.Errorf("%s\n%s", found, fix)
		}
	}
}

func TestPublicationStatements(t *testing.T) {
	t.Parallel()
	a, b := pgsql.Table{Schema: "public", Name: "a"}, pgsql.Table{Schema: "public", Name: "b"}
	for name, c := range map[string]struct{ got, want string }{
		"no tables yet":          {Objects{Publication: "p"}.CreatePublicationSQL(nil), `CREATE PUBLICATION "p" WITH (publish = 'insert', publish_via_partition_root = true)`},
		"both tables missing":    {(&Publication{Name: "p", Inserts: true}).RepairSQL([]pgsql.Table{a, b}), `ALTER PUBLICATION "p" ADD TABLE ONLY "public"."a", ONLY "public"."b"`},
		"one table missing":      {(&Publication{Name: "p", Inserts: true, Tables: []pgsql.Table{a}}).RepairSQL([]pgsql.Table{a, b}), `ALTER PUBLICATION "p" ADD TABLE ONLY "public"."b"`},
		"published by partition": {(&Publication{Name: "p", Inserts: true, ByPartition: []pgsql.Table{b}}).RepairSQL([]pgsql.Table{a, b}), `ALTER PUBLICATION "p" SET (publish_via_partition_root = true)`},
	} {
		if c.got != c.want {
			t.Errorf("%s: %s, want %s", name, c.got, c.want)
		}
	}
}

// In synchronous_standby_names, outboxd's application name needs quotes and is case-insensitive.
func TestCountsAsStandby(t *testing.T) {
	t.Parallel()
	for names, want := range map[string]bool{
		``: false, `*`: true, `FIRST 1 (*)`: true, `ANY 1 (a, *)`: true, `a, b`: false, `2 (a, b, c)`: false,
		`FIRST 1 (a, "Outboxd/Shop-Outbox")`: true, `"outboxd/shop-outbox-2"`: false, `"*"`: true, `"rack*1", b`: false,
	} {
		if got := (Settings{SynchronousStandbys: names}).CountsAsStandby("outboxd/shop-outbox"); got != want {
			t.Errorf("%s: %t", names, got)
		}
	}
}

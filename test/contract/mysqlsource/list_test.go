package mysqlsource

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

func TestListSelects(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) { sourcesuite.ListSelects(t, backend(server, nil)) })
}

func TestListRanks(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) { sourcesuite.ListRanks(t, backend(server, nil)) })
}

func TestListMatchesIDsExactly(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		for _, c := range []struct {
			column, values string
			ids, want      []string
		}{
			{"VARCHAR(9)", `('7'), ('07'), ('7x'), ('a'), ('A'), ('a '), ('0x61'), ('it''s\\')`, []string{"7", "a", "0x61", `it's\`, "\xff"}, []string{"7", "a", "0x61", `it's\`}},
			{"VARBINARY(9)", `(x'ff00'), (x'ff'), ('a'), ('b')`, []string{"0xFF00", "0x61", "b"}, []string{"\xff\x00", "a", "b"}},
			{"BIGINT UNSIGNED", `(18446744073709551614), (18446744073709551615)`, []string{"18446744073709551615"}, []string{"18446744073709551615"}},
		} {
			d := newDatabase(t, server, "CREATE TABLE outbox (id "+c.column+")")
			d.exec(t, "INSERT INTO outbox VALUES "+c.values)
			listed, err := sourcesuite.List(t, newSource(t, d.config()), database.Listing{IDs: c.ids})
			if err != nil {
				t.Fatalf("%s: %v", c.column, err)
			}
			var got []string
			for _, r := range listed {
				got = append(got, string(r.Values[0].Data))
			}
			equal(t, got, c.want...)
		}
	})
}

// A condition may read other tables, but cannot write even if the user may.
func TestListConditionCannotWrite(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		d := newKeyedDatabase(t, server, 3)
		d.exec(t, "CREATE TABLE chosen AS SELECT 2 AS id")
		d.exec(t, "CREATE FUNCTION wipe() RETURNS INT DETERMINISTIC BEGIN DELETE FROM chosen; RETURN 1; END")
		config := d.config()
		config.URL = fmt.Sprintf("mysql://%s@%s/%s", d.admin, d.addr, d.name)
		s := newSource(t, config)
		for _, where := range []string{"wipe() = 1", "id IN (SELECT id FROM absent)", "id = (SELECT 1 UNION SELECT 2)"} {
			if _, err := sourcesuite.List(t, s, database.Listing{Where: where}); !fault.Is(err, fault.CodeConfig) {
				t.Errorf("%s: %v", where, err)
			}
		}
		if listed, err := sourcesuite.List(t, s, database.Listing{Where: "id IN (SELECT id FROM chosen)"}); err != nil || sourcesuite.Ranked(listed) != "2" {
			t.Errorf("got %s, %v", sourcesuite.Ranked(listed), err)
		}
	})
}

// The server sorts rows that exceed its sort buffer, and waits for a callback that uses the source.
func TestListsLargeRowsInOrder(t *testing.T) {
	t.Parallel()
	eachExclusive(t, narrowed(flavors, "mysql"), func(t *testing.T, server string) {
		d := newDatabase(t, server, "CREATE TABLE outbox (id VARCHAR(9) PRIMARY KEY, payload JSON, created_at DATETIME)")
		const n = 12
		for i := range n {
			d.exec(t, "INSERT INTO outbox VALUES (?, JSON_QUOTE(REPEAT('x', 1500000)), IF(? < 2, NULL, FROM_UNIXTIME(?)))", fmt.Sprintf("%02d", n-i), i, 1000+i)
		}
		w := d.session(t)
		w.setGlobal(t, "net_write_timeout", "1")
		s := newSource(t, d.config())
		at := sourcesuite.Begin(t, s, source.StartNow)
		var all []database.Listed
		err := s.List(t.Context(), database.Listing{Ordered: true, Columns: sourcesuite.EventColumns}, func(listed []database.Listed) error {
			if all == nil {
				d.exec(t, "INSERT INTO outbox (id) VALUES ('late')")
				w.exec(t, "DO SLEEP(2.5)")
				sourcesuite.RequireUnread(t, s, at, "late")
			}
			all = append(all, listed...)
			return s.ValidatePosition(t.Context(), at)
		})
		if got := sourcesuite.Ranked(all); err != nil || got != "11=12<10<09<08<07<06<05<04<03<02<01" {
			t.Errorf("got %s, %v", got, err)
		}
		closeViewOnCleanup(t, s)
		if at, err = s.Begin(t.Context(), database.First{Mode: source.StartSnapshot}); err != nil {
			t.Fatal(err)
		}
		equal(t, sourcesuite.IDs(sourcesuite.Read(t, s, at).Until(n + 1).Rows)[:4], "11", "12", "late", "10")
	})
}

func TestListConvertsBounds(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		d := backend(server, nil)(t, "id INT AUTO_INCREMENT PRIMARY KEY, created_at DATETIME DEFAULT CURRENT_TIMESTAMP")
		if _, err := d.SQL.Exec("SET GLOBAL time_zone = '-08:00'"); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _, _ = d.SQL.Exec("SET GLOBAL time_zone = '+00:00'") })
		sourcesuite.ListConvertsBounds(t, d, "ALTER TABLE outbox MODIFY created_at DATETIME DEFAULT (UTC_TIMESTAMP())")
	})
}

func TestListOrdersIDs(t *testing.T) {
	t.Parallel()
	each(t, narrowed(flavors, "mysql"), func(t *testing.T, server string) {
		sourcesuite.ListOrdersIDs(t, backend(server, nil), "BIGINT AUTO_INCREMENT",
			sourcesuite.IDCase{Key: "INT", Prepare: "CREATE TABLE outbox_seq (next_val BIGINT)", IDs: []int64{49, 51, 50}, Want: "49<51<50"})
	})
}

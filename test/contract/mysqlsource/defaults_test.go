package mysqlsource

import (
	"context"
	"strconv"
	"testing"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

// setGlobal changes a server variable until the test ends. The server must be exclusive.
func (s session) setGlobal(t *testing.T, name, value string) {
	t.Helper()
	s.exec(t, "SET @saved_"+name+" = @@global."+name)
	t.Cleanup(func() {
		if _, err := s.ExecContext(context.Background(), "SET GLOBAL "+name+" = @saved_"+name); err != nil {
			t.Errorf("restore %s: %v", name, err)
		}
	})
	s.exec(t, "SET GLOBAL "+name+" = "+value)
}

// Whatever defaults a session inherits, every read returns the committed bytes, and no idle session blocks DDL.
// init_connect applies because the user is not an administrator.
func TestServerDefaults(t *testing.T) {
	t.Parallel()
	eachExclusive(t, withoutMetadata, func(t *testing.T, server string) {
		for _, c := range []struct{ flavor, variable, value string }{
			{"", "autocommit", "0"},
			{"", "init_connect", "SET NAMES utf8mb3, sql_select_limit = 1"},
			{"", "init_connect", "SET NAMES latin1, character_set_results = utf16, max_join_size = 1"},
			{"", "init_connect", "SET autocommit = 0, completion_type = 'RELEASE'"},
			{"", "init_connect", "SET completion_type = CHAIN; START TRANSACTION"},
			{"", "init_connect", "SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE; SET autocommit = 0"},
			{"", "init_connect", "SET sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH', time_zone = '+09:00'"},
			{"", "init_connect", "SET timestamp = 1, lc_messages = 'de_DE', sql_select_limit = 0"},
			{"mysql", "init_connect", "SET max_execution_time = 1"},
			{"mariadb", "init_connect", "SET sql_mode = 'ORACLE,EMPTY_STRING_IS_NULL'"},
			{"mariadb", "init_connect", "SET skip_replication = 1"},
		} {
			if c.flavor != "" && c.flavor != flavor(server) {
				continue
			}
			t.Run(c.variable+"="+c.value, func(t *testing.T) {
				d := newDatabase(t, server, "CREATE TABLE outbox (id BIGINT AUTO_INCREMENT PRIMARY KEY, aggregate_id CHAR(10), created_at TIMESTAMP NULL)")
				w := d.session(t, "SET lock_wait_timeout = 120 /*M! , skip_replication = 1 */")
				value := c.value
				if c.variable == "init_connect" {
					value = strconv.Quote(value)
				}
				w.setGlobal(t, c.variable, value)
				readEveryWay(t, d, w)
				w.exec(t, "ALTER TABLE outbox ADD x INT")
			})
		}
	})
}

// readEveryWay compares rows from a snapshot, the binlog and a preview with what w inserts. It keeps the lease and the stream.
func readEveryWay(t *testing.T, d testDB, w session) {
	t.Helper()
	const key, created = "é😀", "2024-01-02 03:04:05"
	insert := func() { w.exec(t, "INSERT INTO outbox VALUES (NULL, ?, ?)", key, created) }
	insert()
	insert()
	s := newSource(t, d.config())
	for _, r := range s.Check(t.Context()) {
		if r.Status == preflight.StatusFail {
			t.Fatalf("check: %+v", r)
		}
	}
	r := sourcesuite.Read(t, s, beginSnapshot(t, s)).Until(2)
	insert()
	equal(t, sourcesuite.IDs(r.Until(3).Rows), "1", "2", "3")
	if at := r.Rows[0].Tx.CommitAt; at.Year() == 1970 {
		t.Errorf("the snapshot's timestamp is %s", at)
	}
	newest, err := s.NewestRows(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	equal(t, sourcesuite.IDs(newest), "3")
	for _, row := range append(newest, r.Rows...) {
		equal(t, []string{string(row.Values[1].Data), string(row.Values[2].Data)}, key, created)
	}
}

package mysqlsource

import (
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

func TestListingReadsItsOwnRows(t *testing.T) {
	t.Parallel()
	const rows, first, selected = 50_000, 40_000, 400
	since := time.Date(2026, 1, 1, 0, 0, first, 0, time.UTC)
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		for name, c := range map[string]struct{ key, id string }{
			"serial ids": {"BIGINT UNSIGNED AUTO_INCREMENT", "i + 1 + i DIV 1000"},
			"pooled ids": {"BIGINT", "i DIV 100 * 100 + i % 2 * 50 + i % 100 DIV 2 + 1"}, // two writers with blocks of 50
			"UUIDs":      {"BINARY(16)", "UNHEX(SUBSTR(SHA2(i, 256), 1, 32))"},
		} {
			d := newDatabase(t, server, "CREATE TABLE outbox (id "+c.key+" PRIMARY KEY, aggregate_id INT, created_at TIMESTAMP(6) NULL, n INT, KEY (created_at))")
			w := d.session(t, "SET sql_log_bin = 0, time_zone = '+00:00'")
			w.exec(t, `INSERT INTO outbox
				WITH RECURSIVE digits (d) AS (SELECT 0 UNION ALL SELECT d + 1 FROM digits WHERE d < 499)
				SELECT `+c.id+`, i % 7, TIMESTAMP '2026-01-01 00:00:00' + INTERVAL i SECOND, i
				FROM (SELECT a.d * 500 + b.d AS i FROM digits a, digits b WHERE a.d < ?) numbers`, rows/500)
			w.exec(t, "ANALYZE TABLE outbox")
			rowsRead := func() int {
				counter := w.table(t, "SHOW GLOBAL STATUS WHERE Variable_name IN ('Innodb_rows_read', 'Rows_read')")
				n, _ := strconv.Atoi(*counter[len(counter)-1][1])
				return n
			}
			config := d.config()
			config.Snapshot.Aggregate = sourcesuite.Aggregate

			for _, ordered := range []bool{true, false} {
				before := rowsRead()
				listed, err := sourcesuite.List(t, newSource(t, config), database.Listing{Since: since, Until: since.Add(selected * time.Second), Ordered: ordered})
				if err != nil || len(listed) != selected {
					t.Fatalf("%s, ordered %t: %d rows, %v", name, ordered, len(listed), err)
				}
				read := rowsRead() - before
				if read > rows/2 {
					t.Errorf("%s, ordered %t: %d rows were read to list %d of %d", name, ordered, read, selected, rows)
				}
				if ordered {
					before = rowsRead()
					sourcesuite.ListsSomeIDs(t, newSource(t, config), listed[0].Table)
					if read := rowsRead() - before; read > 2000 { // the catalog counts too
						t.Errorf("%s: %d rows were read to list 100 ids", name, read)
					}
				}
				for i := 0; ordered && i < selected; i++ {
					if n := string(listed[i].Values[3].Data); n != strconv.Itoa(first+i) {
						t.Fatalf("%s: row %s is in place %d", name, n, first+i)
					}
				}
			}
		}
	})
}

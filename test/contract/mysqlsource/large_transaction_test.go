package mysqlsource

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A transaction above the buffer limit is delivered in chunks once it has committed. No row of a rolled-back one is
// delivered.
func TestTransactionsLargerThanMemory(t *testing.T) {
	t.Parallel()
	usual := map[string][]int{"mysql": {1}, "mysql-nogtid": {0}, "mariadb": {0, 1}}
	eachExclusive(t, positionKinds, func(t *testing.T, server string) {
		compressions := harness.SelectCases([]int{0, 1}, usual[server]...)
		if len(compressions) == 0 {
			t.Skip("no extra case")
		}
		for _, packed := range compressions {
			d := newDatabase(t, server, smallTable)
			c := d.config()
			c.Hold = 256 << 10
			s := newSource(t, c)
			first := begin(t, s)
			st := sourcesuite.Open(t, s, first)
			w := d.session(t, "CREATE TABLE notes (id INT) ENGINE = MyISAM")
			compress(t, w, server, packed)
			t.Cleanup(func() {
				if flavor(server) == "mariadb" {
					_, _ = d.db.Exec("SET GLOBAL log_bin_compress = OFF")
				}
			})
			n := 0
			insert := func(rows int) {
				for range rows / 500 {
					text := "INSERT INTO outbox VALUES "
					for i := range 500 {
						if i > 0 {
							text += ", "
						}
						text += fmt.Sprintf(`(%d, 'a', '{"fill": "0123456789012345678901234567890123456789"}')`, n)
						n++
					}
					w.exec(t, text)
				}
			}
			d.write(t, true, "-1")
			if server != "mysql" { // MySQL with GTIDs rejects such a transaction
				for _, statement := range []string{"BEGIN", "INSERT INTO notes VALUES (1)"} {
					w.exec(t, statement)
				}
				insert(2000)
				w.exec(t, "ROLLBACK")
				n = 0
			}
			w.exec(t, "BEGIN")
			insert(1500)
			w.exec(t, "SAVEPOINT a")
			if server != "mysql" {
				w.exec(t, "INSERT INTO notes VALUES (2)") // makes the server log the rolled-back rows
			}
			insert(1000)
			w.exec(t, "ROLLBACK TO a")
			n -= 1000
			insert(1500)
			w.exec(t, "COMMIT")
			d.write(t, true, "-2")
			whole := func(st database.Stream) source.Position {
				got, at := rows(t, st, n+2)
				for i, r := range got[1 : n+1] {
					if string(r.Values[0].Data) != fmt.Sprint(i) || r.Index != uint32(i) {
						t.Fatalf("row %d is %s with index %d", i, r.Values[0].Data, r.Index)
					}
				}
				equal(t, sourcesuite.IDs(append(got[:1:1], got[n+1:]...)), "-1", "-2")
				return at
			}
			at := whole(st)
			whole(sourcesuite.Open(t, s, first)) // by another reader
			d.write(t, true, "-3")
			got, _ := rows(t, sourcesuite.Open(t, s, at), 1)
			equal(t, sourcesuite.IDs(got), "-3")
		}
	})
}

package mysqlsource

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A crash may leave a partial transaction at the end of a file. The server rolls it back, and so does the source. MySQL
// truncates the file. MariaDB sends the partial transaction, or an error if it ends inside an event; the fix then
// continues in the next file.
func TestTornTransaction(t *testing.T) {
	t.Parallel()
	for _, server := range harness.SelectCases([]string{"mysql-nogtid", "mariadb"}, "mariadb") { // each case needs a restart
		for name, more := range map[string]int64{"between events": 0, "inside an event": 7} {
			t.Run(server+"/"+name, func(t *testing.T) {
				t.Parallel()
				exclusive(t, server)
				d := newDatabase(t, server, smallTable)
				s := newSource(t, d.config())
				st := sourcesuite.Open(t, s, begin(t, s))
				d.write(t, true, "1")
				_, at := rows(t, st, 1)
				_ = st.Close(t.Context())
				d.write(t, true, "2", "3")
				w := d.session(t)
				events := w.table(t, "SHOW BINLOG EVENTS IN '"+field(t, at, "file")+"' FROM "+field(t, at, "pos"))
				commit, err := strconv.ParseInt(*events[len(events)-1][1], 10, 64)
				if err != nil {
					t.Fatal(err)
				}
				log := filepath.Join(w.value(t, "SELECT @@datadir"), field(t, at, "file"))
				_ = d.db.Close()
				harness.Ctl(t, "kill", server)
				if err := os.Truncate(log, commit+more); err != nil {
					t.Fatal(err)
				}
				harness.Ctl(t, "start", server)
				d.connect(t)
				sourcesuite.Acquire(t, s)
				d.write(t, true, "4")
				if more > 0 && flavor(server) == "mariadb" {
					equal(t, sourcesuite.IDs(d.applyFix(t, s, at, streamStops(t, s, at, fault.CodePositionLost))), "4", "4711")
					return
				}
				got, _ := rows(t, sourcesuite.Open(t, s, at), 1)
				equal(t, sourcesuite.IDs(got), "4")
			})
		}
	}
}

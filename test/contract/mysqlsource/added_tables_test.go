package mysqlsource

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The binlog is read again for an added table, skipping the delivered rows of the others, for every kind of position
// and transaction size.
func TestAddedTableCatchesUp(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		server string
		mode   mysql.PositionMode
		holds  []int64
	}{
		{"mysql", mysql.PositionAuto, []int64{1}},
		{"mysql", mysql.PositionFile, []int64{0, 1}},
		{"mysql-nogtid", mysql.PositionAuto, []int64{0}},
		{"mariadb", mysql.PositionFile, []int64{1}},
	} {
		for _, hold := range harness.SelectCases([]int64{0, 1}, c.holds...) {
			t.Run(fmt.Sprintf("%s/%s/%d", c.server, c.mode, hold), func(t *testing.T) {
				t.Parallel()
				d := newDatabase(t, c.server, smallTable)
				d.exec(t, "CREATE TABLE more LIKE outbox")
				config := d.config()
				config.Place, config.Hold = c.mode, hold
				first := newSource(t, config)
				before := begin(t, first)
				write := func(n int) {
					tx, err := d.db.BeginTx(t.Context(), nil)
					if err != nil {
						t.Fatal(err)
					}
					for _, table := range []string{"outbox", "more", "outbox"} {
						if _, err := tx.Exec("INSERT INTO "+table+" VALUES (?, 'a', '{}')", n); err != nil {
							t.Fatal(err)
						}
					}
					if err := tx.Commit(); err != nil {
						t.Fatal(err)
					}
				}
				write(1)
				write(2)
				st := sourcesuite.Open(t, first, before)
				_, known := rows(t, st, 4)
				_ = st.Close(t.Context())
				write(3)

				config.Tables = append(config.Tables, source.TableName{Name: "more"})
				s := newSource(t, config)
				fresh := withField(t, before, "tables", strings.Replace(field(t, before, "tables"), "outbox", "more", 1))
				got, _ := sourcesuite.Follow(t, s, sourcesuite.PairPosition(known, fresh), 5, nil)
				equal(t, got["outbox"], "3", "3")
				equal(t, got["more"], "1", "2", "3")
			})
		}
	}
}

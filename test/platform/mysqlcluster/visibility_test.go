package mysqlcluster

import (
	"fmt"
	"testing"

	"go.uber.org/zap/zaptest"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Transactions that a node applies for another are visible on it when they leave its stream.
func TestVisibilityOfAppliedTransactions(t *testing.T) {
	for _, cluster := range []string{"mariadb-galera", "mysql-group"} {
		t.Run(cluster, func(t *testing.T) {
			c := newConnector(t, cluster+"1")
			node := c.db.On(t, cluster+"2")
			harness.Eventually(t, "the node has the table", func() bool {
				return node.SQL().QueryRow("SELECT COUNT(*) FROM outbox").Scan(new(int)) == nil
			})
			s, err := mysql.New(mysql.Config{URL: node.URL("cdc"), Name: "visible", Tables: []source.TableName{{Name: "outbox"}}, WaitForVisibility: true}, zaptest.NewLogger(t))
			if err != nil {
				t.Fatal(err)
			}
			r := sourcesuite.Read(t, s, sourcesuite.Begin(t, s, source.StartAuto))
			for n := 1; n <= 100; n++ {
				c.insert(c.db, 1)
				r.Until(n)
				if got := value(t, node, "SELECT COUNT(*) FROM outbox"); got != fmt.Sprint(n) {
					t.Fatalf("%s rows are visible after event %d", got, n)
				}
			}
		})
	}
}

package pgsql

import "fmt"

// CreateIndex returns the statement with which an operator indexes a column. A partitioned table does not allow
// CONCURRENTLY.
func CreateIndex(t Table, partitioned bool, column string) string {
	if partitioned {
		return fmt.Sprintf("CREATE INDEX ON %s (%s); -- inserts wait for this, unless each partition was first indexed CONCURRENTLY", t, Quote(column))
	}
	return fmt.Sprintf("CREATE INDEX CONCURRENTLY ON %s (%s);", t, Quote(column))
}

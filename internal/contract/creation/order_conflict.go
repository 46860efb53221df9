package creation

import (
	"fmt"

	"github.com/outboxd/outboxd/internal/base/cmdline"
)

// OrderConflict is the error for a table whose rows sort in one order by id and in another by creation time, so that
// the operator must choose one. Its fields are the SQL expressions for those two orders.
type OrderConflict struct{ Time, ID string }

func (c *OrderConflict) Error() string {
	return fmt.Sprintf("%s and %s order the events of an aggregate differently, and the database does not generate the ids", c.ID, c.Time)
}

// Fix says how to choose an order. command is the command line that failed.
func (c *OrderConflict) Fix(command string) string {
	with := func(order string) string {
		return "`OUTBOXD_SNAPSHOT_ORDER_BY=" + cmdline.ShellWord(order) + " " + command + "`"
	}
	return fmt.Sprintf("Nothing is lost. If the application takes its ids from pools, run %s. "+
		"If it draws each id when it inserts the row, run %s.", with(c.Time), with(c.ID))
}

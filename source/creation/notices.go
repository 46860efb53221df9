package creation

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
)

// Notices tells the operator when the time zone of a creation time column is only assumed. It logs each pair of column
// and zone once, because hundreds of tables may share it. The zero value is ready, and it is safe for concurrent use.
type Notices struct{ logged sync.Map }

// Log warns if c, the clock of a table's column, may be in several zones whose UTC offsets differ now.
func (n *Notices) Log(log *zap.Logger, c Clock, table, column string) {
	now := time.Now()
	offsets := c.offsets(now, now)
	west, east := slices.Min(offsets), slices.Max(offsets)
	if west == east {
		return
	}
	if _, repeated := n.logged.LoadOrStore([2]string{column, c.zone.String()}, true); repeated {
		return
	}
	log.Warn("the creation time has no time zone, so its zone is assumed, also in any other table with this column; times given to this command may cover other rows than intended",
		zap.String("table", table), zap.String("column", column), zap.Stringer("assumed", c.zone),
		zap.String("possible", fmt.Sprintf("%s to %s", fixedZone(west), fixedZone(east))),
		zap.String("fix", "Set OUTBOXD_COLUMN_TIMESTAMP_ZONE to the zone that the application writes."))
}

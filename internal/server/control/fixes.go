package control

import (
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source/database"
)

// retentionFix returns admin.Instance.RetentionFix.
func retentionFix(c *config.Config, r database.Retention) fault.Advice {
	if r.Limit == nil {
		return fault.Advice{}
	}
	const managed = "On a managed service, change that parameter in its settings."
	if c.Source.MySQL() {
		return fault.Join(
			fault.SQL("To gain time, keep the binlog a week longer, if the database's disk has room for that:",
				"SET GLOBAL binlog_expire_logs_seconds = @@global.binlog_expire_logs_seconds + 604800"),
			fault.Do(managed))
	}
	const gained, gibibyte = 12 * time.Hour, 1 << 30
	limit := r.Bytes + max(0, r.Limit.Left)
	raised := (limit+max(limit, int64(r.Limit.Shrink*gained.Seconds())))/gibibyte + 1
	return fault.Join(
		fault.SQL(fmt.Sprintf("To gain time, raise the limit, but only if the database's disk has room for %d GiB of WAL:", raised),
			fmt.Sprintf("ALTER SYSTEM SET max_slot_wal_keep_size = '%dGB'", raised), "SELECT pg_reload_conf()"),
		fault.Do(managed))
}

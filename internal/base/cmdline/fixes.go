package cmdline

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// DeletedTopic is the advice for a topic that does not exist, although it has acknowledged events of the connector.
var DeletedTopic = fault.Join(
	fault.Risk("Consumers lack the events that they had not read from that topic. Do not delete outbox rows: they may be the only copy."),
	fault.Run("Do not create the topic yourself, because new events would get there ahead of the earlier ones. To restore it with every event that still has its row, run:", "outboxd recover"))

// DeletedTopicFix precedes the advice to create any other missing event topic. The checkpoint may have forgotten that it
// had events, and new ones would then overtake those.
var DeletedTopicFix = fault.Run("If the topic was deleted, its events are missing. In that case run this first, and follow its advice:", "outboxd verify")

// GrownUnderTraffic says what it means that a topic got more partitions without a pause.
func GrownUnderTraffic(topic string) string {
	return fmt.Sprintf("partitions were added to topic %q without `outboxd pause`; that loses no event, but consumers may have read an aggregate's later event first", topic)
}

// RestartFix follows the advice to change a variable of a running instance.
var RestartFix = fault.Do("Then restart outboxd, and any standby.")

const leaveOutFlag = " --accept-gap 'rows of a copied table'"

// LeaveOutCopyFix follows the advice to recover a table that may have been replaced. That recovery would publish the rows
// of another environment, if the table is a copy of one.
//
// Its --since is in the future. The time of the replacement is unknown, and the copy's newest row must precede --since
// even if its creation time has no zone.
func LeaveOutCopyFix() fault.Advice {
	const daysAhead = 3
	since := time.Now().UTC().AddDate(0, 0, daysAhead).Format(time.DateOnly)
	return fault.Run("The table may have been replaced by a copy whose rows must not be published, as in a refresh of staging. Leaving them out also leaves out any other event that neither Kafka nor the log has, and without a creation time you must delete them first. Only in that case, run this recovery:",
		"outboxd recover --since "+since+leaveOutFlag)
}

// UnloggedFix is the advice for rows that have certainly reached a table without passing through the log. They are found
// minutes late, so a recovery would usually refuse to publish them behind the later events of their aggregates.
func UnloggedFix() fault.Advice {
	return fault.Join(
		fault.Detail("The usual causes are a MySQL session with sql_log_bin=0, and DDL that swaps or attaches a table."),
		fault.Run("To publish them, although that can be out of order, run:", "outboxd recover --allow-reorder"), LeaveOutCopyFix())
}

// LeavesOutCopy reports whether one of the command lines is that of LeaveOutCopyFix.
func LeavesOutCopy(commands ...string) bool {
	return slices.ContainsFunc(commands, func(line string) bool { return strings.HasSuffix(line, leaveOutFlag) })
}

package cmdline

import (
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// DeletedTopicFix precedes the advice to create a missing event topic, which would let new events overtake lost ones.
var DeletedTopicFix = fault.Run("If the topic was deleted, its events are missing. In that case run this first, and follow its advice:", "outboxd verify")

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
	return fault.Run("The table may have been replaced by a copy whose rows must not be published, as in a refresh of staging. Leaving them out also gives up any other event that neither Kafka nor the log has, and without a creation time you must delete them first. Only in that case, run this recovery:",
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

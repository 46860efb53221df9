package position

import "github.com/outboxd/outboxd/internal/cmdline"

// Recovery instructions shared by several errors. Each one that can lose events starts with `outboxd verify`.
const (
	FixOtherServer = "point OUTBOXD_SOURCE_URL at the server this connector has been reading, or, for a new connector, use another OUTBOXD_NAME and a separate checkpoint"
	fixVerifyFirst = "events committed after the checkpoint may be missing from Kafka: run `outboxd verify` first; then "
	FixRestartNow  = fixVerifyFirst + "run `outboxd checkpoint delete` and start with OUTBOXD_START=now"
	FixFromOldest  = fixVerifyFirst + "run `outboxd checkpoint set --to oldest` to publish everything still in the binlog, which may produce duplicates, or skip it all with `outboxd checkpoint delete` and OUTBOXD_START=now"
	FixIfReset     = FixOtherServer + "; if this server was reset or rebuilt, " + FixFromOldest
	FixGTIDModeOff = "set gtid_mode back to ON; if it must stay off, " + FixRestartNow
)

// Harmless causes, which a fix names before any step that could lose events.
const (
	FixCheckServer = "first check that OUTBOXD_SOURCE_URL names the server this connector has been reading; if it does, "
	FixCheckName   = "if this connector has run before, check OUTBOXD_NAME, OUTBOXD_CHECKPOINT and OUTBOXD_KAFKA_BROKERS, which locate its checkpoint; "
)

// FixUseNewName is the fix for a renamed table. The default connector name, and with it the checkpoint, depends on the table name.
func FixUseNewName(connector string) string {
	return "grant SELECT on that table, put its name in OUTBOXD_TABLES and set OUTBOXD_NAME=" + connector + " to keep the checkpoint"
}

// SetCommand returns the command that moves the checkpoint to target, which is anything that Locator.Resolve accepts.
func SetCommand(target string) string {
	return "`outboxd checkpoint set --to " + cmdline.ShellQuote(target) + "`"
}

// SetCommand returns the command that moves the checkpoint to p.
func (p Position) SetCommand() string { return SetCommand(string(p.Encode())) }

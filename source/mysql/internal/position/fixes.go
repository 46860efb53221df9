package position

import "fmt"

// Fixes that several faults share. If the position is another server's (fault.CodeForeign), `outboxd recover` needs
// --new-server.
const (
	FixOtherServer = "point OUTBOXD_SOURCE_URL at the server this connector has been reading, or, for a new connector, use another OUTBOXD_NAME and a separate checkpoint"
	FixRecover     = "run `outboxd recover`, which publishes the events that Kafka lacks"
	FixNewServer   = "run `outboxd recover --new-server`, which publishes the events that Kafka lacks"
	FixIfReset     = FixOtherServer + "; if this server was reset or rebuilt, " + FixRecover
	FixIfReplaced  = FixOtherServer + "; if the database was reset, rebuilt or moved, " + FixNewServer
	FixStartOver   = "run `outboxd checkpoint delete`, and then " + FixRecover
	FixGTIDModeOff = "set gtid_mode back to ON; if it must stay off, " + FixStartOver
)

// Beginnings of fixes. They have the operator rule out a wrong setting before any step that could lose events.
const (
	FixCheckServer = "first check that OUTBOXD_SOURCE_URL names the server this connector has been reading; if it does, "
	FixCheckName   = "if this connector has run before, check OUTBOXD_NAME, OUTBOXD_CHECKPOINT and OUTBOXD_KAFKA_BROKERS, which locate its checkpoint; "
)

// FixUseNewName is the fix for a renamed table. The default connector name, and with it the checkpoint,
// depends on the table name.
func FixUseNewName(connector string) string {
	return fmt.Sprintf("grant SELECT on that table, put its name in OUTBOXD_TABLES and set OUTBOXD_NAME=%s to keep the checkpoint", connector)
}

package position

import (
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
)

// Steps that have the operator rule out a wrong setting. They precede any step that could lose events.
var (
	FixCheckName   = fault.Do("If this connector has run before, check OUTBOXD_NAME, OUTBOXD_CHECKPOINT and OUTBOXD_KAFKA_BROKERS, which locate its checkpoint.")
	fixCheckServer = fault.Do("First check that OUTBOXD_SOURCE_URL names the server this connector has been reading.")
)

// Fixes that several faults share.
var (
	fixIfReplaced   = cmdline.NewServerFix("outboxd recover --new-server")
	FixIfSameServer = fault.Join(fixCheckServer, FixRecover("If it does, run"))
	FixGTIDModeOff  = fault.Join(fault.Do("Set gtid_mode back to ON."), FixStartOver("If it must stay off, run"))
)

// FixRecover returns the step that runs `outboxd recover`. lead begins its sentence, as in "Otherwise run".
func FixRecover(lead string) fault.Advice {
	return fault.Run(lead+" this command, which publishes the events that Kafka lacks:", "outboxd recover")
}

// FixNewServer is FixRecover for a position that is another server's (fault.CodeForeign).
func FixNewServer(lead string) fault.Advice {
	return fault.Run(lead+" this command, which publishes the events that Kafka lacks:", "outboxd recover --new-server")
}

// FixStartOver is FixRecover for a checkpoint whose kind of position the server no longer supports.
func FixStartOver(lead string) fault.Advice {
	return fault.Run(lead+" these commands, which publish the events that Kafka lacks:", "outboxd checkpoint delete", "outboxd recover")
}

// FixUseNewName is the step for a renamed table. lead begins its sentence. The default connector name, and with it the
// checkpoint, depends on the table name.
func FixUseNewName(lead, connector string) fault.Advice {
	return fault.Do("%s grant SELECT on that table, put its name in OUTBOXD_TABLES and set OUTBOXD_NAME=%s to keep the checkpoint.", lead, connector)
}

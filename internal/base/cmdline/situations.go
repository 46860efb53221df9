package cmdline

import "github.com/outboxd/outboxd/fault"

// The headlines of two situations that every database, and a recovery, can find.
const (
	DatabaseIsBehind = "the database is behind what was published, as after a restore or a failover"
	DatabaseIsOther  = "the database is a different server, as after an upgrade, a move or a restore from a dump"
)

// NewServerFix is the advice for a checkpoint of another server. recoverLine is the command with --new-server.
func NewServerFix(recoverLine string) fault.Advice {
	return fault.Join(
		fault.Risk("No event is lost if this server has all rows of the earlier one. Do not delete outbox rows or the checkpoint."),
		fault.Do("First make sure that OUTBOXD_SOURCE_URL names the right server."),
		fault.Run("If this server replaces the earlier one, run this command, which publishes the events that Kafka lacks:", recoverLine),
		fault.Do("If this is meant to be a separate connector, set another OUTBOXD_NAME and OUTBOXD_CHECKPOINT instead."))
}

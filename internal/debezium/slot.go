package debezium

import (
	"strings"

	"github.com/outboxd/outboxd/internal/config"
)

// importSlot imports the Postgres replication slot and publication.
func (tr *translator) importSlot() {
	if tr.takeBool("slot.drop.on.stop", false) {
		tr.reject("slot.drop.on.stop", "is true, so stopping the connector, the first step of the cutover, drops the slot and loses the position. "+
			"Reconfiguring the connector drops it too: pause writes to the outbox, let the connector catch up, set the option to false, and resume writes once it is running again")
	}
	tr.result.DriverAdvancesSlot = tr.is("lsn.flush.mode", "connector_and_driver")
	plugin := tr.takeChoice("plugin.name", "decoderbufs", "pgoutput", "wal2json", "wal2json_rds", "wal2json_streaming", "wal2json_rds_streaming")
	if plugin == "pgoutput" || tr.isRejected("plugin.name") {
		tr.copyOption("POSTGRES_SLOT", "slot.name", "debezium")
		tr.copyOption("POSTGRES_PUBLICATION", "publication.name", "dbz_publication")
	} else {
		tr.result.Cutover = &Cutover{Plugin: plugin, Slot: tr.take("slot.name", "debezium")}
		for _, s := range tr.result.Cutover.Settings(tr.outboxdName()) {
			tr.set(strings.TrimPrefix(s.Name, config.Prefix), s.Value, "plugin.name")
		}
		tr.markUsed("publication.")
		tr.warn("plugin.name", "is "+plugin+", but outboxd reads only pgoutput: the cutover goes through a new slot, which --prepare creates")
	}
	if tr.takeBool("slot.failover", false) {
		tr.set("POSTGRES_FAILOVER_SLOT", "true", "slot.failover")
	}
}

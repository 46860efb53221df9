package debezium

import (
	"strings"

	"github.com/outboxd/outboxd/internal/config"
)

// importSlot imports the Postgres replication slot and publication.
func (i *Import) importSlot() {
	if i.takeBool("slot.drop.on.stop", false) {
		i.reject("slot.drop.on.stop", "is true, so stopping the connector, the first step of the cutover, drops the slot and loses the position. "+
			"Reconfiguring the connector drops it too: pause writes to the outbox, let the connector catch up, set the option to false, and resume writes once it is running again")
	}
	i.DriverAdvancesSlot = i.is("lsn.flush.mode", "connector_and_driver")
	plugin := i.takeChoice("plugin.name", "decoderbufs", "pgoutput", "wal2json", "wal2json_rds", "wal2json_streaming", "wal2json_rds_streaming")
	if plugin == "pgoutput" || i.isRejected("plugin.name") {
		i.copyOption("POSTGRES_SLOT", "slot.name", "debezium")
		i.copyOption("POSTGRES_PUBLICATION", "publication.name", "dbz_publication")
	} else {
		i.Cutover = &Cutover{Plugin: plugin, Slot: i.take("slot.name", "debezium")}
		for _, s := range i.Cutover.Settings(i.outboxdName()) {
			i.set(strings.TrimPrefix(s.Name, config.Prefix), s.Value, "plugin.name")
		}
		i.markUsed("publication.")
		i.warn("plugin.name", "is "+plugin+", but outboxd reads only pgoutput: the cutover goes through a new slot, which --prepare creates")
	}
	if i.takeBool("slot.failover", false) {
		i.set("POSTGRES_FAILOVER_SLOT", "true", "slot.failover")
	}
}

package prereq

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
)

// StandbyMatchWarning returns the warning for a synchronous_standby_names that matches outboxd's replication
// connection. Only its fix depends on a query, so the warning is returned even with an error.
func StandbyMatchWarning(ctx context.Context, db *catalog.Conn) (preflight.Result, error) {
	fix := "list only the real standbys, with their names in place of these: ALTER SYSTEM SET synchronous_standby_names = 'FIRST 1 (standby_a, standby_b)'; SELECT pg_reload_conf()"
	patroni, err := db.ManagedByPatroni(ctx)
	if p := db.Provider(); p.Managed() {
		fix = "ask " + p.Name + " support to list only the real standbys in synchronous_standby_names"
	} else if patroni { // ALTER SYSTEM would override its choice of standbys
		fix = "bring a standby back: Patroni's synchronous_mode_strict uses '*' while there is none. " +
			"With OUTBOXD_POSTGRES_WAIT_FOR_STANDBY=true, outboxd acknowledges only what a standby has"
	}
	return Warning("pg.synchronous_standbys",
		"synchronous_standby_names matches outboxd, so it can act as a synchronous standby: commits may wait for Kafka, or be acknowledged although no standby has them",
		fix), err
}

// DefaultPartitionWarning describes the risk of moving rows out of a default partition.
func DefaultPartitionWarning(p catalog.Partition) preflight.Result {
	return Warning("pg.partitions",
		fmt.Sprintf("default partition %s of %s has rows; they are published, but moving them to another partition, as pg_partman's partition_data_proc does, publishes them again after later events",
			p.Table(), p.Root()),
		"create partitions ahead of time, and purge or move these rows as in docs/connect/postgres.md#default-partitions")
}

func Warning(id, problem, fix string) preflight.Result {
	return preflight.Result{Status: preflight.Warn, ID: id, Found: problem, Fix: []string{fix}}
}

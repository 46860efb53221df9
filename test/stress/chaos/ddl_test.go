package chaos

import (
	"math/rand/v2"
	"strings"

	"github.com/outboxd/outboxd/test/support/faultproxy"
)

// Each script is a list of statements that leaves the schema as it found it. The writers commit rows in between.
var (
	outboxScripts = map[string][]string{
		"postgres": {
			"ALTER TABLE outbox ADD COLUMN note text DEFAULT 'none'; ALTER TABLE outbox DROP COLUMN note",
			"ALTER TABLE outbox RENAME COLUMN retry_count TO attempts; ALTER TABLE outbox RENAME COLUMN attempts TO retry_count",
			"ALTER TABLE outbox ALTER COLUMN event_type TYPE varchar(300); ALTER TABLE outbox ALTER COLUMN event_type TYPE varchar(255)",
			"ALTER TABLE outbox ALTER COLUMN retry_count TYPE bigint; ALTER TABLE outbox ALTER COLUMN retry_count TYPE int",
			"CREATE INDEX CONCURRENTLY by_key ON outbox (aggregate_id); DROP INDEX by_key",
			"ALTER TABLE outbox REPLICA IDENTITY FULL; ALTER TABLE outbox REPLICA IDENTITY DEFAULT",
			"VACUUM FULL outbox",
		},
		"mysql": {
			"ALTER TABLE outbox ADD COLUMN note varchar(20) DEFAULT 'none' AFTER id; ALTER TABLE outbox DROP COLUMN note",
			"ALTER TABLE outbox RENAME COLUMN retry_count TO attempts; ALTER TABLE outbox RENAME COLUMN attempts TO retry_count",
			"ALTER TABLE outbox MODIFY event_type varchar(300) NOT NULL; ALTER TABLE outbox MODIFY event_type varchar(255) NOT NULL",
			"ALTER TABLE outbox ADD COLUMN a int; ALTER TABLE outbox ADD COLUMN b text FIRST; ALTER TABLE outbox DROP COLUMN a, DROP COLUMN b",
			"ALTER TABLE outbox MODIFY aggregate_id varchar(255) NOT NULL AFTER id; ALTER TABLE outbox MODIFY aggregate_type varchar(255) NOT NULL AFTER id",
			"ALTER TABLE outbox DROP COLUMN retry_count; ALTER TABLE outbox ADD COLUMN retry_count int DEFAULT 0",
			"CREATE INDEX by_key ON outbox (aggregate_id); DROP INDEX by_key ON outbox",
			"RENAME TABLE outbox TO moved, moved TO outbox",
			"ALTER TABLE outbox ENGINE = InnoDB",
		},
	}
	otherScripts = map[string][]string{
		"postgres": {
			"CREATE TABLE other (LIKE outbox); INSERT INTO other SELECT * FROM outbox LIMIT 500; TRUNCATE other; DROP TABLE other",
			"CREATE SCHEMA other; CREATE TABLE other.outbox AS SELECT * FROM outbox LIMIT 500; DROP SCHEMA other CASCADE",
			"CREATE MATERIALIZED VIEW other AS SELECT generate_series(1, 50000); REFRESH MATERIALIZED VIEW other; DROP MATERIALIZED VIEW other",
			"ALTER TABLE aggregates ADD COLUMN note float DEFAULT random(); ALTER TABLE aggregates DROP COLUMN note",
		},
		"mysql": {
			"CREATE TABLE other LIKE outbox; INSERT INTO other SELECT * FROM outbox LIMIT 500; TRUNCATE other; DROP TABLE other",
			"CREATE DATABASE other; CREATE TABLE other.outbox AS SELECT * FROM outbox LIMIT 500; DROP DATABASE other",
			"CREATE VIEW other AS SELECT * FROM outbox; RENAME TABLE other TO outbox_view; DROP VIEW outbox_view",
			"ALTER TABLE aggregates ADD COLUMN note int FIRST; ALTER TABLE aggregates DROP COLUMN note",
		},
	}
)

func (r *run) alterOutbox(random *rand.Rand) func() { return r.runScript(random, outboxScripts) }

func (r *run) alterOtherTable(random *rand.Rand) func() { return r.runScript(random, otherScripts) }

func (r *run) runScript(random *rand.Rand, scripts map[string][]string) func() {
	dialect := strings.Replace(r.service, "mariadb", "mysql", 1)
	for statement := range strings.SplitSeq(pick(random, scripts[dialect]...), "; ") {
		if r.guestMayHoldSnapshot() { // which a concurrent build would wait for
			statement = strings.Replace(statement, " CONCURRENTLY", "", 1)
		}
		r.detail("%s", statement)
		r.exec(statement)
		r.insert(0)
	}
	return nil
}

// guestMayHoldSnapshot reports whether a fault can keep a transaction of the guest open.
func (r *run) guestMayHoldSnapshot() bool { return r.guest != nil && r.round.begun > 1 }

// migrateWithoutColumnNames alters the outbox table while the binlog has no column names, which is the servers' default.
// outboxd is disconnected half of the time, so that it reads the rows when their columns are gone.
func (r *run) migrateWithoutColumnNames(random *rand.Rand) func() {
	r.setRowMetadata(r.defaultRowMetadata())
	if random.IntN(2) == 0 {
		r.detail("disconnect both hosts")
		r.eachDatabaseLink(disconnect)
		defer r.eachDatabaseLink((*faultproxy.Proxy).Heal)
	}
	r.insert(0)
	for range 3 {
		r.runScript(random, outboxScripts)
	}
	return nil
}

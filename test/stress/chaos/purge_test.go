package chaos

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/outboxd/outboxd/test/support/checker"
)

// A guest's table has two triggers. One copies each row to a journal, which is thus the record of what was committed,
// even after a failover. The other notes when a row is deleted. The brokers stamp the guest's records on arrival, by the
// same clock, which shows whether a row was deleted before it was in Kafka.

// These statements take the name of a guest's table for {t}.
var (
	postgresGuestTable = []string{
		`CREATE TABLE {t} (id bigserial PRIMARY KEY, aggregate_type text NOT NULL, aggregate_id text NOT NULL, event_type text NOT NULL,
			payload jsonb NOT NULL, created_at timestamptz NOT NULL DEFAULT now())`,
		`ALTER TABLE {t} OWNER TO cdc`,
		`CREATE TABLE {t}_journal (LIKE {t} INCLUDING ALL)`,
		`CREATE TABLE {t}_deleted (id bigint, unix_ms bigint)`,
		`CREATE FUNCTION {t}_note() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = public AS $$ BEGIN
			IF TG_OP = 'INSERT' THEN INSERT INTO {t}_journal SELECT NEW.*;
			ELSE INSERT INTO {t}_deleted VALUES (OLD.id, extract(epoch FROM clock_timestamp()) * 1000); END IF;
			RETURN NULL; END $$`,
	}
	mysqlGuestTable = []string{
		`CREATE TABLE {t} (id bigint AUTO_INCREMENT PRIMARY KEY, aggregate_type varchar(255) NOT NULL, aggregate_id varchar(255) NOT NULL,
			event_type varchar(255) NOT NULL, payload json NOT NULL, created_at timestamp(3) NOT NULL DEFAULT CURRENT_TIMESTAMP(3))`,
		`CREATE TABLE {t}_journal LIKE {t}`,
		`CREATE TABLE {t}_deleted (id bigint, unix_ms bigint)`,
	}
)

// createTriggers records the inserts and deletions in the table on as those of tb.
func (r *run) createTriggers(tb *table, on string) {
	if r.postgres() != nil {
		r.exec(fmt.Sprintf("CREATE TRIGGER note AFTER INSERT OR DELETE ON %s FOR EACH ROW EXECUTE FUNCTION %s_note()", on, tb.name))
		return
	}
	r.exec(fmt.Sprintf(`CREATE TRIGGER %[1]s_insert AFTER INSERT ON %[1]s FOR EACH ROW
		INSERT INTO %[2]s_journal VALUES (NEW.id, NEW.aggregate_type, NEW.aggregate_id, NEW.event_type, NEW.payload, NEW.created_at)`, on, tb.name))
	r.exec(fmt.Sprintf(`CREATE TRIGGER %[1]s_delete AFTER DELETE ON %[1]s FOR EACH ROW
		INSERT INTO %[2]s_deleted VALUES (OLD.id, UNIX_TIMESTAMP(SYSDATE(6)) * 1000)`, on, tb.name))
}

// createGuestTable gives the guest another table. It has few aggregates, so that many events follow a parked one.
func (r *run) createGuestTable(aggregateType string) *table {
	tb := newTable(r.guest.slot()+"_"+aggregateType, aggregateType)
	tb.journal, tb.aggregates = tb.name+"_journal", 12
	statements := postgresGuestTable
	if r.mysql() != nil {
		statements = mysqlGuestTable
	}
	for _, statement := range statements {
		r.exec(strings.ReplaceAll(statement, "{t}", tb.name))
	}
	r.createTriggers(tb, tb.name)
	r.guest.tables = append(r.guest.tables, tb)
	return tb
}

// purgeByCommand runs outboxd purge beside the guest, and kills it at the end if it has not finished.
func (r *run) purgeByCommand(random *rand.Rand) func() {
	in := pick(random, r.guest.instances()...)
	return r.inBackground(in, "purge", "--older-than", "0s", "--yes", "--batch-size", "20", "--rate", pick(random, "100", "10000"))
}

// purgeAll requires that a guest that has delivered everything can purge everything.
func (r *run) purgeAll(c *connector) {
	count := func(suffix string) (n int) {
		for _, tb := range c.tables {
			n += int(r.queryInts("SELECT count(*) FROM " + tb.name + suffix)[0])
		}
		return n
	}
	if c.resident.env["OUTBOXD_PURGE_AFTER"] != "" {
		r.await(c.name+" purges by itself", func() bool { return count("_deleted") > 0 })
	}
	r.totals.guests.purged += count("_deleted")
	r.await("outboxd purge empties the tables of "+c.name, func() bool {
		r.countRepair(c, "delivered rows are kept:\n"+r.mustSucceed(c.transient, "purge", "--older-than", "0s", "--yes"))
		return count("") == 0 // the instance may have locked some, to delete them itself
	})
}

// checkDeletions requires that each row was in Kafka before it was deleted.
func (r *run) checkDeletions(c *connector, records []checker.Record) {
	type row struct {
		table *table
		id    int64
	}
	arrived := map[row]time.Time{}
	for _, rec := range records { // the copies of an event are in one partition, in order
		key := row{c.tableOf(rec), rowID(rec.ID())}
		if arrived[key].IsZero() {
			arrived[key] = rec.Timestamp
		}
	}
	for _, tb := range c.tables {
		r.query("SELECT id, unix_ms FROM "+tb.name+"_deleted", func(rows *sql.Rows) error {
			var id, deleted int64
			if err := rows.Scan(&id, &deleted); err != nil {
				return err
			}
			if at := arrived[row{tb, id}]; at.IsZero() || at.UnixMilli() > deleted {
				return fmt.Errorf("row %d was deleted at %v, and reached Kafka at %v", id, time.UnixMilli(deleted).UTC(), at.UTC())
			}
			return nil
		})
	}
}

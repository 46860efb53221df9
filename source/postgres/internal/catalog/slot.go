package catalog

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// Slot is a row of pg_replication_slots.
type Slot struct {
	Plugin, Database string
	Confirmed        pglogrepl.LSN // 0 while the slot is being created
	Invalidated      bool          // its WAL has been removed
	Status           string        // wal_status and, since PostgreSQL 17, invalidation_reason
	ActivePID        int32
	ActiveApp        string // application_name of the session that reads it
	Failover         bool
	TwoPhase         bool // it sends prepared transactions before they commit
}

// ReadSlot returns the connector's slot, or nil if it does not exist.
func (c *Conn) ReadSlot(ctx context.Context) (*Slot, error) { return c.ReadNamedSlot(ctx, c.Slot) }

// ReadNamedSlot is ReadSlot for any slot.
func (c *Conn) ReadNamedSlot(ctx context.Context, name string) (slot *Slot, err error) {
	err = c.run(ctx, slotRequest(name, &slot))
	return slot, err
}

// FlushLSNAndSlot is FlushLSN followed by ReadSlot, in one round trip.
func (c *Conn) FlushLSNAndSlot(ctx context.Context) (end pglogrepl.LSN, slot *Slot, err error) {
	err = c.run(ctx, flushLSNRequest(&end), slotRequest(c.Slot, &slot))
	return end, slot, err
}

func slotRequest(name string, slot **Slot) request {
	// to_jsonb reads the columns that only newer versions have, and yields NULL on older ones.
	const query = `
		SELECT coalesce(s.plugin, ''),
		       coalesce(s.database, ''),
		       coalesce(s.confirmed_flush_lsn, '0/0')::text,
		       coalesce(s.wal_status, '') = 'lost',
		       concat_ws(', ', 'wal_status ' || s.wal_status,
		                 'invalidation_reason ' || (to_jsonb(s)->>'invalidation_reason')),
		       coalesce(s.active_pid, 0),
		       coalesce(a.application_name, ''),
		       s.two_phase,
		       coalesce((to_jsonb(s)->>'failover')::bool, false)
		FROM pg_replication_slots s
		LEFT JOIN pg_stat_activity a ON a.pid = s.active_pid
		WHERE s.slot_name = $1`
	read := func(rows pgx.Rows) error {
		var s Slot
		err := intoRow(&s.Plugin, &s.Database, &s.Confirmed, &s.Invalidated, &s.Status,
			&s.ActivePID, &s.ActiveApp, &s.TwoPhase, &s.Failover)(rows)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		if err == nil {
			*slot = &s
		}
		return err
	}
	return request{what: fmt.Sprintf("look up slot %q", name), sql: query, args: []any{name}, read: read}
}

// SlotWasRead reports whether the statistics show that the connector's slot has sent a transaction. A crash resets
// them.
func (c *Conn) SlotWasRead(ctx context.Context) (read bool, err error) {
	const query = "SELECT EXISTS (SELECT FROM pg_stat_replication_slots WHERE slot_name = $1 AND total_txns > 0)"
	err = c.QueryRow(ctx, query, c.Slot).Scan(&read)
	return read, client.Wrap(err, "read the statistics of slot %q", c.Slot)
}

// SlotUsage describes the WAL that a slot retains.
type SlotUsage struct {
	Now         time.Time // the server's clock
	FlushLSN    pglogrepl.LSN
	Retained    int64  // bytes since restart_lsn
	Unconfirmed int64  // bytes since confirmed_flush_lsn
	SafeBytes   *int64 // safe_wal_size; nil if max_slot_wal_keep_size is -1
}

// ReadSlotUsage returns the WAL usage of the connector's slot.
func (c *Conn) ReadSlotUsage(ctx context.Context) (u SlotUsage, err error) {
	const query = `
		SELECT clock_timestamp(),
		       pg_current_wal_flush_lsn()::text,
		       coalesce(pg_current_wal_lsn() - restart_lsn, 0)::bigint,
		       coalesce(pg_current_wal_lsn() - confirmed_flush_lsn, 0)::bigint,
		       safe_wal_size
		FROM pg_replication_slots
		WHERE slot_name = $1`
	err = c.QueryRow(ctx, query, c.Slot).Scan(&u.Now, &u.FlushLSN, &u.Retained, &u.Unconfirmed, &u.SafeBytes)
	return u, client.Wrap(err, "read the WAL usage of slot %q", c.Slot)
}

// RequireFreeSlot returns a fault if the server cannot create another slot.
func (c *Conn) RequireFreeSlot(ctx context.Context) error {
	const query = "SELECT count(*), current_setting('max_replication_slots')::int FROM pg_replication_slots"
	var used, limit int
	if err := c.QueryRow(ctx, query).Scan(&used, &limit); err != nil {
		return client.Wrap(err, "count the replication slots")
	}
	if used < limit {
		return nil
	}
	return fault.New(fault.CodeServerSetting, fault.ExitConfig, nil,
		fmt.Sprintf("no replication slot is free: max_replication_slots is %d", limit),
		c.Provider().SetAndRestart("max_replication_slots", strconv.Itoa(limit+10)),
		fault.Do("Or drop a slot whose reader has been retired, not just stopped (SELECT slot_name FROM pg_replication_slots WHERE NOT active)."))
}

// InactiveSlotFor returns an inactive slot whose name starts with prefix and whose publication of the same name
// includes t. It returns "" if there is none.
func (c *Conn) InactiveSlotFor(ctx context.Context, prefix string, t pgsql.Table) (slot string, err error) {
	const query = `
		SELECT coalesce(min(s.slot_name::text), '')
		FROM pg_replication_slots s
		JOIN pg_publication_tables p ON p.pubname = s.slot_name
		JOIN pg_publication b ON b.pubname = p.pubname
		  AND NOT (b.puballtables AND b.pubupdate) -- that would be a general CDC tool's
		WHERE s.database = current_database() AND NOT s.active AND starts_with(s.slot_name::text, $1)
		  AND p.schemaname = $2 AND p.tablename = $3`
	err = c.QueryRow(ctx, query, prefix, t.Schema, t.Name).Scan(&slot)
	return slot, client.Wrap(err, "look for other slots of table %s", t)
}

// InactiveStandbySlots returns the slots in synchronized_standby_slots that have no reader, as a comma-separated list.
func (c *Conn) InactiveStandbySlots(ctx context.Context) (slots string, err error) {
	// The setting is a list of names that may be quoted. It does not exist before PostgreSQL 17.
	const query = `
		SELECT coalesce(string_agg(name, ', '), '')
		FROM (SELECT trim(both ' "' FROM n) AS name
		      FROM unnest(string_to_array(current_setting('synchronized_standby_slots', true), ',')) n) t
		WHERE name <> ''
		  AND NOT EXISTS (SELECT FROM pg_replication_slots s WHERE s.slot_name = t.name AND s.active)`
	err = c.QueryRow(ctx, query).Scan(&slots)
	return slots, client.Wrap(err, "read synchronized_standby_slots")
}

// PermanentSlotFor returns a permanent slot of this database that is called name or may be reading one of tables.
// It returns "" if there is none.
//
// The server does not record which publication a slot is read with. A slot is taken to belong to the publication of the
// same name. If no publication has the slot's name, as with Debezium's defaults, the slot may be reading any of them.
func (c *Conn) PermanentSlotFor(ctx context.Context, name string, tables []pgsql.Table) (slot string, err error) {
	const query = `
		WITH named AS (
			SELECT c.oid
			FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE (n.nspname, c.relname) IN (SELECT * FROM unnest($2::text[], $3::text[]))
		), outbox AS ( -- a publication may list a partitioned table's partitions instead
			SELECT n.nspname, c.relname
			FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE c.oid IN (SELECT oid FROM named UNION SELECT relid::oid FROM named, pg_partition_tree(named.oid))
		)
		SELECT s.slot_name::text
		FROM pg_replication_slots s
		WHERE s.database = current_database()
		  AND NOT s.temporary
		  AND (s.slot_name = $1
		       OR s.plugin = 'pgoutput' AND EXISTS (
		           SELECT FROM pg_publication_tables p
		           WHERE (p.schemaname, p.tablename) IN (SELECT * FROM outbox)
		             AND NOT starts_with(p.pubname::text, $4)
		             AND (p.pubname = s.slot_name
		                  OR NOT EXISTS (SELECT FROM pg_publication WHERE pubname = s.slot_name))))
		ORDER BY 1 LIMIT 1`
	schemas, names := unzip(tables)
	found, err := first[struct{ Name string }](ctx, c, query, name, schemas, names, TemporaryPublicationPrefix)
	return found.Name, client.Wrap(err, "look for the slots of other connectors")
}

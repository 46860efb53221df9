package rows

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// IDCounters implements capability.ReadIDCounters.
func (r *Reader) IDCounters(
	ctx context.Context,
	at source.Position,
	columns []capability.IDColumn,
) (counters []capability.IDCounter, promoted bool, _ error) {
	db, err := r.dialer.ConnectForReading(ctx)
	if err != nil {
		return nil, false, err
	}
	defer db.Close()
	for _, column := range columns {
		t := pgsql.Table{Schema: column.Table.Schema, Name: column.Table.Name}
		counter, err := idCounter(ctx, db, t, column.Name)
		if err != nil {
			return nil, false, client.Wrap(err, "read the id counter of %s", t)
		}
		counters = append(counters, counter)
	}

	// A promotion begins a new timeline, with which the name of a WAL file begins.
	var timeline int32
	err = db.QueryRow(ctx, "SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int").Scan(&timeline)
	saved, parseErr := position.Parse(snapshot.KnownPosition(at))
	return counters, parseErr == nil && saved.Timeline != timeline, client.Wrap(err, "read the server's timeline")
}

func idCounter(ctx context.Context, db *catalog.Conn, t pgsql.Table, column string) (counter capability.IDCounter, _ error) {
	sequence, found, err := db.SequenceOf(ctx, t, column)
	if err != nil {
		return counter, err
	}
	if found && sequence.Increment > 0 {
		name := pgsql.Table{Schema: sequence.Schema, Name: sequence.Name}.String()
		// The condition keeps the statement from lowering the sequence, however late it is run.
		counter.Raise = func(last int64) string {
			return fmt.Sprintf("SELECT setval(%s, %d) FROM %s WHERE last_value <= %[2]d", pgsql.Literal(name), last, name)
		}
	}
	// pg_sequences shows NULL to a role that has no privilege on the sequence.
	query := fmt.Sprintf(`SELECT coalesce(
		(SELECT last_value FROM pg_sequences WHERE schemaname = $1 AND sequencename = $2),
		(SELECT max(%s)::bigint FROM %s), 0)`, pgsql.Quote(column), t)
	err = db.QueryRow(ctx, query, sequence.Schema, sequence.Name).Scan(&counter.Reached)
	return counter, err
}

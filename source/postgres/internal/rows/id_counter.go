package rows

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// IDCounters implements database.TableReader.
func (r *Reader) IDCounters(ctx context.Context, columns []database.IDColumn) (counters []database.IDCounter, _ error) {
	db, err := r.Dialer.ConnectForReading(ctx)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	for _, column := range columns {
		t := pgsql.Table(column.Table.TableName)
		counter, err := idCounter(ctx, db, t, column.Name)
		if err != nil {
			return nil, client.Wrap(err, "read the id counter of %s", t)
		}
		counters = append(counters, counter)
	}
	return counters, nil
}

func idCounter(ctx context.Context, db *catalog.Conn, t pgsql.Table, column string) (counter database.IDCounter, _ error) {
	sequence, found, err := db.SequenceOf(ctx, t, column)
	if err != nil {
		return counter, err
	}
	if !found { // Doctrine creates a sequence with the name that a serial column's would have, but no default
		sequence = catalog.Sequence{Schema: t.Schema, Name: t.Name + "_" + column + "_seq"}
		const increment = "SELECT coalesce(max(increment_by), 0) FROM pg_sequences WHERE schemaname = $1 AND sequencename = $2"
		if err := db.QueryRow(ctx, increment, sequence.Schema, sequence.Name).Scan(&sequence.Increment); err != nil {
			return counter, err
		}
	}
	if sequence.Increment > 0 {
		name := pgsql.Table{Schema: sequence.Schema, Name: sequence.Name}.String()
		// The condition keeps the statement from lowering the sequence, however late it is run.
		counter.Raise = func(last int64) string {
			return fmt.Sprintf("SELECT setval(%s, %d) FROM %s WHERE last_value <= %[2]d", pgsql.Literal(name), last, name)
		}
	}
	// pg_sequences shows NULL to a role that has no privilege on the sequence.
	query := fmt.Sprintf(`SELECT coalesce(last, (SELECT max(%s)::bigint FROM %s), 0), last IS NULL
		FROM (SELECT max(last_value) FROM pg_sequences WHERE schemaname = $1 AND sequencename = $2) AS s (last)`, pgsql.Quote(column), t)
	err = db.QueryRow(ctx, query, sequence.Schema, sequence.Name).Scan(&counter.Reached, &counter.Hidden)
	return counter, err
}

package rows

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// IDCounters implements database.TableReader.
func (r *Reader) IDCounters(ctx context.Context, columns []database.IDColumn) (counters []database.IDCounter, _ error) {
	connect := r.Dialer.Borrow
	if slices.ContainsFunc(columns, func(c database.IDColumn) bool { return !c.WithoutRows }) {
		connect = r.Dialer.ConnectForReading
	}
	db, err := connect(ctx)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	for _, column := range columns {
		counter, err := idCounter(ctx, db, column)
		if err != nil {
			return nil, client.Wrap(err, "read the id counter of %s", pgsql.Table(column.Table.TableName))
		}
		counters = append(counters, counter)
	}
	return counters, nil
}

func idCounter(ctx context.Context, db *catalog.Conn, column database.IDColumn) (counter database.IDCounter, _ error) {
	t := pgsql.Table(column.Table.TableName)
	sequence, found, err := db.SequenceOf(ctx, t, column.Name)
	if err != nil {
		return counter, err
	}
	if !found { // Doctrine creates a sequence with the name that a serial column's would have, but no default
		sequence = catalog.Sequence{Schema: t.Schema, Name: t.Name + "_" + column.Name + "_seq"}
	}

	// pg_sequences shows NULL to a role that has no privilege on the sequence.
	const query = `
		SELECT coalesce(max(last_value), 0), max(last_value) IS NULL, coalesce(max(increment_by), 0), coalesce(max(cache_size), 0),
		  EXISTS (SELECT FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid JOIN pg_namespace n ON n.oid = c.relnamespace
		    WHERE n.nspname = $3 AND c.relname = $4 AND a.attname = $5 AND a.attidentity = 'a'),
		  EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		    WHERE n.nspname = $1 AND c.relname = $2 AND CASE WHEN c.relkind = 'S' THEN has_sequence_privilege(c.oid, 'SELECT, USAGE') END)
		FROM pg_sequences WHERE schemaname = $1 AND sequencename = $2`
	s := idSequence{name: pgsql.Table{Schema: sequence.Schema, Name: sequence.Name}.String(), table: t, id: pgsql.Quote(column.Name)}
	var readable bool
	err = db.QueryRow(ctx, query, sequence.Schema, sequence.Name, t.Schema, t.Name, column.Name).
		Scan(&counter.Reached, &counter.Hidden, &sequence.Increment, &sequence.Cache, &s.generatedAlways, &readable)
	if err != nil {
		return counter, err
	}
	if sequence.Increment > 0 {
		counter.Raise, counter.Renumber = s.raise, s.renumber
		if !readable {
			counter.Grant = fmt.Sprintf("GRANT SELECT ON SEQUENCE %s TO %s", s.name, pgsql.Quote(db.Role()))
		}
		counter.Pooled, counter.Reserved = sequence.Increment > 1 || sequence.Cache > 1, sequence.Increment-1
	}
	if counter.Hidden && !column.WithoutRows {
		err = db.QueryRow(ctx, fmt.Sprintf("SELECT coalesce(max(%s)::bigint, 0) FROM %s", s.id, t)).Scan(&counter.Reached)
	}
	return counter, err
}

// An idSequence writes the statements for a table whose ids come from a sequence. Its names are quoted.
type idSequence struct {
	name, id        string
	table           pgsql.Table
	generatedAlways bool
}

// raise has a condition that keeps it from lowering the sequence, however late it is run.
func (s idSequence) raise(last int64) string {
	return fmt.Sprintf("SELECT setval(%s, %d) FROM %s WHERE last_value <= %[2]d", pgsql.Literal(s.name), last, s.name)
}

// renumber relies on Postgres calling nextval after it has sorted.
func (s idSequence) renumber(r database.Renumbering) []string {
	sequence, rows := pgsql.Literal(s.name), r.Condition(s.id, pgsql.Quote)
	statements := []string{"BEGIN", fmt.Sprintf("LOCK TABLE %s", s.table)}
	if r.LastOld > 0 {
		statements = append(statements, "SET LOCAL TimeZone = 'UTC'")
	}
	statements = append(statements,
		fmt.Sprintf("SELECT setval(%s, greatest(%d, last_value, (SELECT max(%s)::bigint FROM %s))) FROM %s", sequence, r.Published, s.id, s.table, s.name))
	update := fmt.Sprintf(
		"WITH fresh AS (SELECT %[1]s AS old_id, nextval(%[2]s) AS new_id FROM %[3]s WHERE %[4]s AND EXISTS (SELECT FROM %[3]s WHERE %[4]s AND %[1]s <= %[5]d) ORDER BY %[1]s) UPDATE %[3]s SET %[1]s = fresh.new_id FROM fresh WHERE %[1]s = fresh.old_id AND %[4]s",
		s.id, sequence, s.table, rows, r.Published)
	if !s.generatedAlways {
		return append(statements, update, "COMMIT")
	}
	alter := fmt.Sprintf("ALTER TABLE %s ALTER %s SET GENERATED ", s.table, s.id)
	return append(statements, alter+"BY DEFAULT", update, alter+"ALWAYS", "COMMIT")
}

// Package hidden deals with a transaction that updates its own outbox row while the publication has only inserts.
//
// A new publication has updates wherever they are safe. One of inserts remains for a pattern, for a table without a key,
// and where an operator or an earlier release has created it. outboxd never changes that by itself.
package hidden

import (
	"context"
	"fmt"
	"strconv"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Updates implements database.HiddenUpdates.
type Updates struct{ Dialer *session.Dialer }

// Writers implements database.HiddenUpdates. It follows a Reread, so an index begins with the id.
//
// A row's xmin is the transaction that wrote its current version. That of a subtransaction has another number, which
// the server does not relate to its parent.
func (u Updates) Writers(ctx context.Context, t *source.Table, ids [][]byte) (map[string]uint32, error) {
	db, err := u.Dialer.Borrow(ctx)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	name := pgsql.Table(t.TableName)
	var allowed bool // a refusal would be a line in the server's log
	err = db.QueryRow(ctx, `SELECT has_column_privilege($1::text, 'xmin', 'SELECT')`, name.String()).Scan(&allowed)
	if err != nil || !allowed {
		return nil, client.Wrap(err, "look up the privileges on %s", t)
	}

	var idTexts []string
	for _, id := range ids {
		idTexts = append(idTexts, table.IDText(t.Columns[0], id))
	}
	// Replacing a column or renaming a label of an enum changes a row's text and leaves its xmin.
	query := fmt.Sprintf(`SET LOCAL enable_seqscan = off; SET LOCAL lock_timeout = 500;
		SELECT %[1]s, min(xmin::text) FROM %[2]s WHERE %[1]s = ANY (%[3]s)
		GROUP BY 1
		HAVING count(*) = 1 AND min(age(xmin)) < ALL (
			SELECT age(xmin) FROM pg_attribute WHERE attrelid = %[4]s::regclass AND age(xmin) >= 0
			UNION ALL
			SELECT age(xmin) FROM pg_enum WHERE age(xmin) >= 0)`,
		pgsql.Quote(t.Columns[0].Name), name, table.ArrayLiteral(idTexts), pgsql.Literal(name.String()))
	results, err := db.PgConn().Exec(ctx, query).ReadAll()
	if err != nil {
		return nil, client.Wrap(err, "read rows of %s", t)
	}
	writers := map[string]uint32{}
	for _, row := range results[len(results)-1].Rows {
		id, err := pgoutput.DecodeText(t.Columns[0], row[0])
		if err != nil {
			return nil, err
		}
		xid, err := strconv.ParseUint(string(row[1]), 10, 32)
		if err != nil {
			return nil, err
		}
		writers[string(id)] = uint32(xid)
	}
	return writers, nil
}

// Mark implements database.HiddenUpdates.
func (u Updates) Mark(at source.Position, table string) source.Position {
	if pair, adding := snapshot.ParsePair(at); adding {
		pair.Known = u.Mark(pair.Known, table)
		return pair.Position()
	}
	pos, err := position.Parse(at)
	if err != nil {
		return at
	}
	pos.UpdatedTable = table
	return pos.Encode()
}

// IsMarked implements database.HiddenUpdates.
func (u Updates) IsMarked(at source.Position) bool { return u.markOf(at) != "" }

func (u Updates) markOf(at source.Position) (table string) {
	if !u.Dialer.Objects.AppliesUpdates { // OUTBOXD_ON_UPDATE=ignore
		return ""
	}
	pos, _ := position.Parse(snapshot.KnownPosition(at)) // validation reports an unreadable position
	return pos.UpdatedTable
}

// RequireUnmarked implements database.HiddenUpdates.
func (u Updates) RequireUnmarked(ctx context.Context, at source.Position) error {
	if !u.IsMarked(at) {
		return nil
	}
	db, err := u.Dialer.Borrow(ctx)
	if err != nil {
		return err
	}
	defer db.Close()
	return u.RequireUnmarkedOn(ctx, db, at)
}

// RequireUnmarkedOn is RequireUnmarked on the given connection.
func (u Updates) RequireUnmarkedOn(ctx context.Context, db *catalog.Conn, at source.Position) error {
	updated := u.markOf(at)
	if updated == "" {
		return nil
	}
	updates, err := db.ReadUpdates(ctx)
	if err != nil {
		return err
	}
	return fault.New(fault.CodePublicationLost, fault.ExitPosition, nil,
		fmt.Sprintf("a transaction inserted a row of %s and then updated it, and the stream from publication %q lacked that update", updated, db.Publication),
		fault.Risk("Consumers have received such rows as they were inserted. The table has the committed values."),
		waysOn(updates),
		fault.Run("Then publish the waiting events from the table, and list the rows that differ from their records:", "outboxd recover", "outboxd verify"),
		fault.Do("If consumers are meant to get the rows as they were inserted, set OUTBOXD_ON_UPDATE=ignore instead."))
}

// waysOn says how to get complete rows from now on.
func waysOn(updates catalog.Updates) fault.Advice {
	switch {
	case updates.Published:
		return fault.Detail("The publication includes updates now.")
	case updates.AddSQL != "":
		return fault.Join(addUpdates(updates), fault.Do("Or make the application insert complete rows."))
	}
	return fault.Join(fault.Do("Make the application insert complete rows."),
		fault.Do("Or add update to the publication's publish option. First give each of its present and future tables a primary key without generated columns that suits any row filter and column list, or the application's UPDATE of that table will fail."))
}

func addUpdates(updates catalog.Updates) fault.Advice {
	return fault.SQL("Publish updates too, as the publication's owner:", updates.AddSQL)
}

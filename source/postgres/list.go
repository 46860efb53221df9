package postgres

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/advice"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// List implements source.Lister. It reads all tables in one transaction.
func (s *Source) List(ctx context.Context, listing source.Listing, emit func([]source.Listed) error) error {
	db, err := s.dialer.connectForReading(ctx)
	if err != nil {
		return err
	}
	defer db.Close()
	tables, err := s.resolveTables(ctx, db)
	if err != nil {
		return err
	}
	if _, err := queryText(ctx, db, beginView); err != nil {
		return client.Wrap(err, "begin a transaction")
	}
	for _, t := range tables {
		if err := listTable(ctx, db, t, listing, emit); err != nil {
			return err
		}
	}
	return nil
}

func listTable(ctx context.Context, db *catalog.Conn, t pgsql.Table, listing source.Listing, emit func([]source.Listed) error) error {
	table, _, err := db.Describe(ctx, t)
	if err != nil {
		return err
	}
	query, err := listQuery(ctx, db, t, table, listing)
	if err != nil {
		return err
	}
	buf := snapshot.ListBuffer{Table: table, Decode: pgoutput.DecodeText, Emit: emit}
	var rowErr error
	err = forEachRow(ctx, db, query, func(row [][]byte) error {
		rowErr = addListedRow(&buf, row)
		return rowErr
	})
	switch {
	case rowErr != nil:
		return rowErr
	case client.PermissionDenied(err):
		return fault.Config(fault.CodeGrantMissing, advice.GrantSelect(t, db.Role()), err, "role %q may not read %s", db.Role(), t)
	case err != nil:
		return client.Wrap(err, "read the rows of %s", t)
	}
	return buf.Flush()
}

// listQuery selects the table's columns, followed by xmin, the commit time (or else the creation time),
// the creation time, and whether the commit time is known.
func listQuery(ctx context.Context, db *catalog.Conn, t pgsql.Table, table *source.Table, listing source.Listing) (string, error) {
	idColumn, timeColumn, err := listing.Columns(table)
	if err != nil {
		return "", err
	}
	var timestamps []string
	for _, c := range table.Columns {
		if strings.HasPrefix(c.Type, "timestamp") {
			timestamps = append(timestamps, c.Name)
		}
	}
	created := "NULL::timestamptz"
	if timeColumn = snapshot.CreationColumn(timestamps, timeColumn); timeColumn != "" {
		created = pgsql.Quote(timeColumn)
	}
	var tracksCommits bool
	if err := db.QueryRow(ctx, "SELECT current_setting('track_commit_timestamp')::bool").Scan(&tracksCommits); err != nil {
		return "", client.Wrap(err, "read the server's settings")
	}
	committed, exact := created, "false"
	if tracksCommits {
		committed, exact = "coalesce(pg_xact_commit_timestamp(xmin), "+created+")", "pg_xact_commit_timestamp(xmin) IS NOT NULL"
	} else if timeColumn == "" && (!listing.Since.IsZero() || !listing.Until.IsZero()) {
		return "", fault.Config(fault.CodeConfig, "omit --since and --until; or use --from-id and --to-id if ids increase; or name the column in OUTBOXD_COLUMN_TIMESTAMP; or set track_commit_timestamp = on for future rows", nil,
			"table %s has no creation time column", t)
	}
	from, err := db.PublishedRows(ctx, t, true)
	if err != nil {
		return "", err
	}
	micros := func(expr string) string { return "(extract(epoch FROM " + expr + ") * 1000000)::bigint" }
	columns := append(quotedColumns(table), "xmin", micros(committed), micros(created), exact)
	return "SELECT " + strings.Join(columns, ", ") + " FROM " + from + listBounds(listing, pgsql.Quote(idColumn), committed), nil
}

// listBounds returns the WHERE clause for the listing's id and time ranges, or "".
func listBounds(listing source.Listing, idExpr, timeExpr string) string {
	var conditions []string
	bound := func(expr, operator, value string) {
		if value != "" {
			conditions = append(conditions, expr+" "+operator+" "+pgsql.Literal(value))
		}
	}
	format := func(t time.Time) string {
		if t.IsZero() {
			return ""
		}
		return t.UTC().Format("2006-01-02 15:04:05.999999Z07:00")
	}
	bound(timeExpr, ">=", format(listing.Since))
	bound(timeExpr, "<", format(listing.Until))
	bound(idExpr, ">=", listing.FromID)
	bound(idExpr, "<=", listing.ToID)
	return snapshot.WhereClause(strings.Join(conditions, " AND "))
}

// addListedRow adds a result row of listQuery to buf.
func addListedRow(buf *snapshot.ListBuffer, row [][]byte) error {
	n := len(buf.Table.Columns)
	committed, err := buf.ParseMicros(row[n+1])
	if err != nil {
		return err
	}
	created, err := buf.ParseMicros(row[n+2])
	if err != nil {
		return err
	}
	return buf.Add(row[:n], source.Listed{Row: source.Row{Tx: &source.Tx{ID: string(row[n]), CommitAt: committed}}, Exact: string(row[n+3]) == "t", Made: created})
}

// Mark implements source.Lister.
func (s *Source) Mark(ctx context.Context) (lsn string, err error) {
	db, err := s.dialer.connect(ctx, nil)
	if err != nil {
		return "", err
	}
	defer db.Close()
	err = db.QueryRow(ctx, "SELECT pg_current_wal_insert_lsn()::text").Scan(&lsn)
	return lsn, client.Wrap(err, "read the end of the WAL")
}

// Passed implements source.Lister.
func (s *Source) Passed(at source.Position, mark string) (bool, error) {
	if _, addingTables := snapshot.ParsePair(at); addingTables {
		return false, nil
	}
	pos, err := position.Parse(at)
	if err != nil {
		return false, err
	}
	lsn, err := pglogrepl.ParseLSN(mark)
	if err != nil {
		return false, fmt.Errorf("parse the mark: %w", err)
	}
	return pos.Snapshot == nil && pos.LSN >= lsn, nil
}

// sampleTimeout limits the search for a row that is only displayed.
const sampleTimeout = "5s"

// Newest implements source.Sampler. It returns the row with the highest key, which the index finds
// without scanning the table, or an arbitrary row if the table has no key.
func (s *Source) Newest(ctx context.Context) ([]source.Row, error) {
	db, err := s.dialer.connect(ctx, map[string]string{"statement_timeout": sampleTimeout})
	if err != nil {
		return nil, err
	}
	defer db.Close()
	tables, err := s.resolveTables(ctx, db)
	if err != nil {
		return nil, err
	}
	var rows []source.Row
	emit := func(listed []source.Listed) error {
		rows = append(rows, listed[0].Row)
		return nil
	}
	for _, t := range tables {
		if err := listNewest(ctx, db, t, emit); err != nil {
			return rows, client.Wrap(err, "read the newest row of %s", t)
		}
	}
	return rows, nil
}

// listNewest emits one row, or none if the table is empty.
func listNewest(ctx context.Context, db *catalog.Conn, t pgsql.Table, emit func([]source.Listed) error) error {
	table, _, err := db.Describe(ctx, t)
	if err != nil {
		return err
	}
	_, key, err := db.ColumnsAndKey(ctx, t)
	if err != nil {
		return err
	}
	query, separator := "SELECT "+strings.Join(quotedColumns(table), ", ")+" FROM "+t.String(), " ORDER BY "
	for _, c := range key {
		query, separator = query+separator+pgsql.Quote(c.Name)+" DESC", ", "
	}
	buf := snapshot.ListBuffer{Table: table, Decode: pgoutput.DecodeText, Emit: emit}
	err = forEachRow(ctx, db, query+" LIMIT 1", func(row [][]byte) error {
		return buf.Add(row, source.Listed{Row: source.Row{Tx: &source.Tx{ID: "0/0"}}})
	})
	if err != nil {
		return err
	}
	return buf.Flush()
}

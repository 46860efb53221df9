package rows

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// CreationZones returns, by table, the zones that the creation times may be in. They are for converting time bounds.
func (r *Reader) CreationZones(ctx context.Context) (map[string][]*time.Location, error) {
	db, tables, err := r.open(ctx, r.Dialer.ConnectForReading)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	isTenant := func(name pgsql.Table) bool { return db.Tenants.Has(name) }
	describe := func(name pgsql.Table) (table.Outbox, error) { return table.Describe(ctx, db, name, r.Config.Columns) }
	return listing.Zones(tables, isTenant, describe, func(name pgsql.Table, t table.Outbox) (creation.Clock, error) {
		clock, err := r.creationClock(ctx, db, t, true)
		return clock, client.Wrap(err, "find the time zone of the rows of %s", name)
	})
}

// creationClock returns the zero Clock if the table's creation times are instants already.
func (r *Reader) creationClock(ctx context.Context, db *catalog.Conn, t table.Outbox, hasTimeBounds bool) (creation.Clock, error) {
	if !strings.HasSuffix(t.Created.Type, "without time zone") {
		return creation.Clock{}, nil
	}
	return r.clocks.Of(ctx, t.Table, t.Created.Name, timeColumn{db: db, dialer: r.Dialer, outbox: t}, hasTimeBounds)
}

// timeColumn implements listing.TimeColumn.
type timeColumn struct {
	db     *catalog.Conn
	dialer *session.Dialer
	outbox table.Outbox
}

func (c timeColumn) table() string {
	return pgsql.Table(c.outbox.TableName).String()
}

func (c timeColumn) Default(ctx context.Context) (sql string, now time.Time, err error) {
	err = c.db.QueryRow(ctx, `
		SELECT now(), coalesce((SELECT pg_get_expr(adbin, adrelid)
		                        FROM pg_attrdef JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum
		                        WHERE adrelid = $1::text::regclass AND attname = $2), '')`,
		c.table(), c.outbox.Created.Name).Scan(&now, &sql)
	return sql, now, err
}

func (c timeColumn) Newest(ctx context.Context, now time.Time) (time.Time, error) {
	var integerID string
	if c.outbox.ID.Kind == source.Number {
		integerID = c.outbox.IDSQL()
	}
	recent := listing.RecentTimes(c.table(), pgsql.Quote(c.outbox.Created.Name), integerID, now)
	rows, err := session.QueryText(ctx, c.db, fmt.Sprintf("SELECT max(created) FROM %s", recent))
	if err != nil {
		return time.Time{}, err
	}
	return table.ParseTimestamp(rows[0][0]), nil
}

// Zones includes every role's setting, because the application's role is unknown. The result is cached in db.Zones.
func (c timeColumn) Zones(ctx context.Context, _ time.Time) ([]*time.Location, error) {
	db := c.db
	if db.Zones != nil {
		return db.Zones, nil
	}
	server, err := c.dialer.Client.DefaultTimeZone(ctx)
	if err != nil {
		return nil, err
	}
	// CollectRows returns the query's error.
	rows, _ := db.Query(ctx, `
		SELECT DISTINCT split_part(setting, '=', 2) FROM pg_db_role_setting, unnest(setconfig) setting
		WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
		  AND setting ILIKE 'timezone=%'
		ORDER BY 1`)
	others, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, err
	}
	var zones []*time.Location
	for _, name := range append([]string{server}, others...) {
		named, err := zonesNamed(ctx, db, name)
		if err != nil {
			return nil, err
		}
		zones = append(zones, named...)
	}
	db.Zones = slices.Clip(zones)
	return zones, nil
}

// ServerZones implements database.TableReader.
func (r *Reader) ServerZones(ctx context.Context) ([]*time.Location, error) {
	name, err := r.Dialer.Client.DefaultTimeZone(ctx)
	if err != nil {
		return nil, err
	}
	db, err := r.Dialer.Borrow(ctx)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	return zonesNamed(ctx, db, name)
}

// zonesNamed is creation.Zones with the server's offsets, because only the server understands every way to name a zone.
func zonesNamed(ctx context.Context, db *catalog.Conn, name string) ([]*time.Location, error) {
	// SET LOCAL lasts until the transaction ends. The caller may have one open, so the last statement restores UTC.
	statements := "SET LOCAL timezone = " + pgsql.Literal(name) + `;
		SELECT now() AT TIME ZONE 'UTC', extract(timezone FROM now() - months * interval '1 month')::int
		FROM generate_series(0, 8, 4) months ORDER BY months;
		SET LOCAL timezone = 'UTC'`
	results, err := db.PgConn().Exec(ctx, statements).ReadAll()
	if err != nil {
		return nil, err
	}
	rows := results[1].Rows // those of the SELECT
	offsets := make([]time.Duration, len(rows))
	for i, row := range rows {
		seconds, _ := strconv.Atoi(string(row[1])) // it is an int
		offsets[i] = time.Duration(seconds) * time.Second
	}
	return creation.Zones(name, table.ParseTimestamp(rows[0][0]), offsets...), nil
}

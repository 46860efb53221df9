package rows

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// A creation time of type "timestamp without time zone" does not say which instant it means. Unless the zone is
// configured, this file gathers evidence for a guess: the column's default, the zones that the server gives to
// sessions, and the newest value in the column. Package creation makes the guess.

// CreationZones implements Source.CreationZones. It returns, by table, the zones that the creation times may be in.
func (r *Reader) CreationZones(ctx context.Context) (map[string][]*time.Location, error) {
	db, err := r.dialer.ConnectForReading(ctx)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	tables, err := r.tables.Resolve(ctx, db)
	if err != nil {
		return nil, err
	}
	zones := map[string][]*time.Location{}
	for _, t := range tables {
		outbox, err := table.Describe(ctx, db, t, r.cfg.Columns)
		// A tenant, a table that matches a pattern in OUTBOXD_TABLES, is skipped if its columns are unusable.
		if fault.As(err) != nil && db.Tenants.Has(t) {
			continue
		}
		if err != nil {
			return nil, err
		}
		const forTimeBounds = true // so that an assumed zone is checked against the rows, and logged
		clock, err := r.creationClock(ctx, db, outbox, forTimeBounds)
		if err != nil {
			return nil, client.Wrap(err, "find the time zone of the rows of %s", t)
		}
		zones[outbox.String()] = clock.Candidates()
	}
	return zones, nil
}

// creationClock returns the clock of a table's creation time, which converts between the column's values and instants.
// It is the zero Clock if the values need no conversion. forTimeBounds is set if it will convert a bound such as
// --since.
func (r *Reader) creationClock(
	ctx context.Context,
	db *catalog.Conn,
	t table.Outbox,
	forTimeBounds bool,
) (creation.Clock, error) {
	if !strings.HasSuffix(t.Created.Type, "without time zone") {
		return creation.Clock{}, nil
	}
	if zone := r.cfg.ConfiguredZone(t.Table); zone != nil {
		return creation.Known(zone), nil
	}
	name := pgsql.Table{Schema: t.Schema, Name: t.Name}
	column := t.Created.Name

	var evidence creation.Evidence
	err := db.QueryRow(ctx, `
		SELECT now(), coalesce((SELECT pg_get_expr(adbin, adrelid)
		                        FROM pg_attrdef JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum
		                        WHERE adrelid = $1::text::regclass AND attname = $2), '')`,
		name.String(), column).Scan(&evidence.Now, &evidence.Default)
	if err != nil {
		return creation.Clock{}, err
	}
	if creation.DefaultsToUTC(evidence.Default) {
		return creation.Clock{}, nil
	}
	evidence.Zones, err = r.sessionZones(ctx, db, evidence.Now)
	if err != nil {
		return creation.Clock{}, err
	}
	if snapshot.NeedsNewest(evidence, forTimeBounds) {
		var integerID string
		if t.ID.Kind == source.Number {
			integerID = t.IDSQL()
		}
		recent := snapshot.RecentTimes(name.String(), pgsql.Quote(column), integerID, evidence.Now)
		rows, err := session.QueryText(ctx, db, fmt.Sprintf("SELECT max(created) FROM %s", recent))
		if err != nil {
			return creation.Clock{}, err
		}
		evidence.Newest = table.ParseTimestamp(rows[0][0])
	}

	clock := creation.Assume(evidence)
	if forTimeBounds {
		r.zoneNotices.Log(r.log, clock, t.String(), column)
	}
	return clock, nil
}

// sessionZones returns the zones that the application's sessions may have, beginning with the server's default. The
// application's role is unknown, so it includes every role's setting. The result is cached in db.Zones.
func (r *Reader) sessionZones(ctx context.Context, db *catalog.Conn, now time.Time) ([]*time.Location, error) {
	if db.Zones != nil {
		return db.Zones, nil
	}
	server, err := r.dialer.Client.DefaultTimeZone(ctx)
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
		// Only the server understands every way to name a zone, so ask it for the local time there. SET LOCAL lasts
		// until the transaction ends. The caller may have one open, so the last statement restores UTC.
		statements := "SET LOCAL timezone = " + pgsql.Literal(name) +
			"; SELECT localtimestamp; SET LOCAL timezone = 'UTC'"
		results, err := db.PgConn().Exec(ctx, statements).ReadAll()
		if err != nil {
			return nil, err
		}
		localTime := table.ParseTimestamp(results[1].Rows[0][0]) // the result of the SELECT
		offset := localTime.Sub(now).Round(time.Minute)
		zones = append(zones, creation.Zones(name, now, offset)...)
	}
	db.Zones = slices.Clip(zones)
	return zones, nil
}

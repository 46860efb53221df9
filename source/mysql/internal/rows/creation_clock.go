package rows

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// CreationZones returns, by table, the zones that the creation times may be in.
func (r *Reader) CreationZones(ctx context.Context) (map[string][]*time.Location, error) {
	q, err := r.client.Clone().Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	tables, err := r.tables.Current(ctx, q)
	if err != nil {
		return nil, err
	}

	const forTimeBounds = true // callers convert time bounds with the zones
	zones := map[string][]*time.Location{}
	for _, name := range tables {
		t, err := table.Describe(ctx, q, name, r.columns)
		// A faulty tenant must not fail the others.
		unusableTenant := fault.As(err) != nil && !slices.Contains(r.tables.Named, name)
		if unusableTenant {
			continue
		}
		if err != nil {
			return nil, err
		}
		clock, err := r.creationClock(ctx, q, t, forTimeBounds)
		if err != nil {
			return nil, fmt.Errorf("find the time zone of the rows of %s: %w", name, client.Explain(err))
		}
		zones[t.String()] = clock.Candidates()
	}
	return zones, nil
}

// creationClock returns the clock that turns a table's creation times into instants. Only a DATETIME column needs one,
// because it stores no zone. Unless the zone is configured, it is inferred from the column's default, the server's zone
// and the newest row. The zero Clock means UTC.
//
// forTimeBounds is set if the clock will convert a bound such as --since. An inferred zone is then logged.
func (r *Reader) creationClock(
	ctx context.Context,
	q *client.Session,
	t table.Outbox,
	forTimeBounds bool,
) (creation.Clock, error) {
	if t.Created.DataType != "datetime" {
		return creation.Clock{}, nil
	}
	if zone := r.timeZone(t.Table); zone != nil {
		return creation.Known(zone), nil
	}

	// The zone is often SYSTEM, whose rules only the server knows. Three offsets show its daylight saving time.
	query := fmt.Sprintf(`SELECT COALESCE(COLUMN_DEFAULT, ''), UNIX_TIMESTAMP(), @@global.time_zone, %s, %s, %s
		FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND COLUMN_NAME = ?`,
		serverOffset(0), serverOffset(4), serverOffset(8))
	name := session.NameOf(t.Table)
	result, err := q.Query(ctx, query, name.Schema, name.Name, t.Created.Name)
	if err != nil {
		return creation.Clock{}, err
	}
	// The result's columns are the default (0), the current time (1), the zone's name (2) and the offsets (3 to 5).
	evidence := creation.Evidence{Default: result.Text(0, 0), Now: time.Unix(result.Int(0, 1), 0)}
	if creation.DefaultsToUTC(evidence.Default) {
		return creation.Clock{}, nil
	}
	seconds := func(column int) time.Duration { return time.Duration(result.Int(0, column)) * time.Second }
	evidence.Zones = creation.Zones(result.Text(0, 2), evidence.Now, seconds(3), seconds(4), seconds(5))

	if snapshot.NeedsNewest(evidence, forTimeBounds) {
		evidence.Newest, err = newestCreationTime(ctx, q, t, evidence.Now)
		if err != nil {
			return creation.Clock{}, err
		}
	}
	clock := creation.Assume(evidence)
	if forTimeBounds {
		r.zoneNotices.Log(r.log, clock, t.String(), t.Created.Name)
	}
	return clock, nil
}

// newestCreationTime returns the latest creation time among a table's recent rows, or the zero time if there are none.
func newestCreationTime(ctx context.Context, q *client.Session, t table.Outbox, now time.Time) (time.Time, error) {
	var integerID string
	if t.ID.IsInteger() {
		integerID = t.IDSQL()
	}
	recent := snapshot.RecentTimes(session.NameOf(t.Table).String(), t.CreatedSQL(), integerID, now)
	query := "SELECT " + table.Micros("MAX(created)") + " FROM " + recent

	var newest time.Time
	err := q.QueryRows(ctx, query, func(_ []client.ResultColumn, row [][]byte) (err error) {
		newest, err = t.ParseMicros(row[0])
		return err
	})
	return newest, err
}

// serverOffset returns SQL for the seconds by which the server's zone was ahead of UTC some months ago.
func serverOffset(months int) string {
	then := fmt.Sprintf("NOW() - INTERVAL %d MONTH", months)
	return fmt.Sprintf("TIMESTAMPDIFF(SECOND, %s, CONVERT_TZ(%[1]s, '+00:00', @@global.time_zone))", then)
}

package rows

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// CreationZones returns, by table, the zones that the creation times may be in. They are for converting time bounds.
func (r *Reader) CreationZones(ctx context.Context) (map[string][]*time.Location, error) {
	q, tables, err := r.Tables.Connect(ctx, r.Client.Clone().Connect)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	isTenant := func(name sqltext.TableName) bool { return !slices.Contains(r.Tables.Named, name) }
	describe := func(name sqltext.TableName) (table.Outbox, error) { return table.Describe(ctx, q, name, r.Columns) }
	return listing.Zones(tables, isTenant, describe, func(name sqltext.TableName, t table.Outbox) (creation.Clock, error) {
		clock, err := r.creationClock(ctx, q, t, true)
		if err != nil {
			err = fmt.Errorf("find the time zone of the rows of %s: %w", name, client.Explain(err))
		}
		return clock, err
	})
}

// ServerZones implements database.TableReader.
func (r *Reader) ServerZones(ctx context.Context) ([]*time.Location, error) {
	q, err := r.Client.Refresh(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	result, err := q.Query(ctx, "SELECT "+serverZoneColumns())
	if err != nil {
		return nil, client.Explain(err)
	}
	_, zones := parseServerZone(result)
	return zones, nil
}

// creationClock returns the zero Clock if the table's creation times are instants already. Only a DATETIME is not.
func (r *Reader) creationClock(ctx context.Context, q *client.Session, t table.Outbox, hasTimeBounds bool) (creation.Clock, error) {
	if t.Created.DataType != "datetime" {
		return creation.Clock{}, nil
	}
	return r.clocks.Of(ctx, t.Table, t.Created.Name, &timeColumn{q: q, outbox: t}, hasTimeBounds)
}

// timeColumn implements listing.TimeColumn.
type timeColumn struct {
	q      *client.Session
	outbox table.Outbox
	zones  []*time.Location // Default reads them too, which saves a query
}

func (c *timeColumn) Default(ctx context.Context) (sql string, now time.Time, _ error) {
	query := "SELECT " + serverZoneColumns() + `, COALESCE(COLUMN_DEFAULT, '')
		FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND COLUMN_NAME = ?`
	name := session.NameOf(c.outbox.Table)
	result, err := c.q.Query(ctx, query, name.Schema, name.Name, c.outbox.Created.Name)
	if err != nil {
		return "", time.Time{}, err
	}
	now, c.zones = parseServerZone(result)
	return result.Text(0, 5), now, nil
}

func (c *timeColumn) Zones(context.Context, time.Time) ([]*time.Location, error) { return c.zones, nil }

func (c *timeColumn) Newest(ctx context.Context, now time.Time) (newest time.Time, err error) {
	t := c.outbox
	var integerID string
	if t.ID.IsInteger() {
		integerID = t.IDSQL()
	}
	recent := listing.RecentTimes(session.NameOf(t.Table).String(), t.CreatedSQL(), integerID, now)
	query := "SELECT " + table.Micros("MAX(created)") + " FROM " + recent
	err = c.q.QueryRows(ctx, query, func(_ []client.ResultColumn, row [][]byte) (err error) {
		newest, err = t.ParseMicros(row[0])
		return err
	})
	return newest, err
}

// serverZoneColumns returns five columns for parseServerZone. The zone is often SYSTEM, whose rules only the server
// knows. Three offsets show its daylight saving time.
func serverZoneColumns() string {
	return fmt.Sprintf("UNIX_TIMESTAMP(), @@global.time_zone, %s, %s, %s", serverOffset(0), serverOffset(4), serverOffset(8))
}

func parseServerZone(result client.Result) (now time.Time, _ []*time.Location) {
	now = time.Unix(result.Int(0, 0), 0)
	seconds := func(column int) time.Duration { return time.Duration(result.Int(0, column)) * time.Second }
	return now, creation.Zones(result.Text(0, 1), now, seconds(2), seconds(3), seconds(4))
}

// serverOffset returns SQL for the seconds by which the server's zone was ahead of UTC some months ago.
func serverOffset(months int) string {
	then := fmt.Sprintf("NOW() - INTERVAL %d MONTH", months)
	return fmt.Sprintf("TIMESTAMPDIFF(SECOND, %s, CONVERT_TZ(%[1]s, '+00:00', @@global.time_zone))", then)
}

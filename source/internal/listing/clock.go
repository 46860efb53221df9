package listing

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
)

// TimeColumn queries a creation time column whose values have no time zone.
type TimeColumn interface {
	// Default returns the SQL of the column's default, or "", and the server's time.
	Default(ctx context.Context) (sql string, now time.Time, err error)
	// Zones returns the zones that the application's sessions may have, the server's default first. It is called after
	// Default.
	Zones(ctx context.Context, now time.Time) ([]*time.Location, error)
	// Newest returns the latest value in RecentTimes, or zero.
	Newest(ctx context.Context, now time.Time) (time.Time, error)
}

// Clocks finds the clocks of creation time columns that store no time zone. Unless the zone is configured, it gathers
// the evidence from which package creation guesses it.
type Clocks struct {
	Configured func(*source.Table) *time.Location // returns nil if the table's zone is not configured
	Log        *zap.Logger

	notices creation.Notices
}

// Of returns the clock of the named column of t. If rows will be selected by time bounds, such as --since, an assumed
// zone is checked against the rows and logged.
func (c *Clocks) Of(ctx context.Context, t *source.Table, name string, column TimeColumn, hasTimeBounds bool) (creation.Clock, error) {
	if zone := c.Configured(t); zone != nil {
		return creation.Known(zone), nil
	}
	var e creation.Evidence
	var err error
	e.Default, e.Now, err = column.Default(ctx)
	if err != nil || creation.DefaultsToUTC(e.Default) {
		return creation.Clock{}, err
	}
	e.Zones, err = column.Zones(ctx, e.Now)
	if err != nil {
		return creation.Clock{}, err
	}

	// If the server's zone has an offset from UTC, the rows may show that they are not written in that zone.
	if _, offset := e.Now.In(e.Zones[0]).Zone(); hasTimeBounds || offset != 0 {
		e.Newest, err = column.Newest(ctx, e.Now)
		if err != nil {
			return creation.Clock{}, err
		}
	}
	clock := creation.Assume(e)
	if hasTimeBounds {
		c.notices.Log(c.Log, clock, t.String(), name)
	}
	return clock, nil
}

// Zones returns the zones that each table's creation times may be in, by the table's name. A tenant that describe
// rejects with a fault is skipped, so that it does not fail the others.
func Zones[Name any, Table fmt.Stringer](
	names []Name,
	isTenant func(Name) bool,
	describe func(Name) (Table, error),
	clockOf func(Name, Table) (creation.Clock, error),
) (map[string][]*time.Location, error) {
	zones := map[string][]*time.Location{}
	for _, name := range names {
		t, err := describe(name)
		if fault.As(err) != nil && isTenant(name) {
			continue
		}
		if err != nil {
			return nil, err
		}
		clock, err := clockOf(name, t)
		if err != nil {
			return nil, err
		}
		zones[t.String()] = clock.Candidates()
	}
	return zones, nil
}

// RecentTimes returns a subquery from which "SELECT max(created)" yields the latest value of column. It omits dates
// that are in the future in every time zone. If the table has an integer id, only the rows with the highest ids are
// read. The names must be quoted.
func RecentTimes(table, column, integerID string, now time.Time) string {
	horizon := now.UTC().Add(creation.Horizon).Format(time.DateTime)
	query := fmt.Sprintf("SELECT %s AS created FROM %s WHERE %[1]s < '%[3]s'", column, table, horizon)
	if integerID != "" {
		query += " ORDER BY " + integerID + " DESC LIMIT 1000"
	}
	return "(" + query + ") recent"
}

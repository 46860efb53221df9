package routing

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
)

// RequireZones returns a fault if one of the tables has a record timestamp whose time zone is unknown, unless the
// server is in UTC all year. Elsewhere, applications write the server's local time as commonly as UTC. serverZones is
// that of database.TableReader, and is called only if there is such a table.
func RequireZones(ctx context.Context, c *config.Config, serverZones func(context.Context) ([]*time.Location, error), tables ...*source.Table) error {
	for _, t := range tables {
		event, prefix := c.EventOf(t.Schema, t.Name)
		if event.Columns.Timestamp == "" || event.TimestampZone != nil {
			continue
		}
		mapping, _ := Describe(c, t) // validation reports an unusable table
		if !mapping.AssumesUTC {
			continue
		}
		zones, err := serverZones(ctx)
		if err != nil {
			return fmt.Errorf("read the server's time zone: %w", err)
		}
		if !slices.ContainsFunc(zones, leavesUTC) {
			return nil
		}

		variable := prefix + "COLUMN_TIMESTAMP_ZONE"
		local := fault.Do("If the application writes the server's local time, set %s.", cmdline.Setting(variable, zones[0].String()))
		if slices.ContainsFunc(zones, func(z *time.Location) bool { return z.String() != zones[0].String() }) {
			// The zone has daylight saving time, and the server has no name for it.
			local = fault.Do("If the application writes the server's local time, set %s to that zone's name, such as Europe/Berlin.", variable)
		}
		return fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil,
			fmt.Sprintf("timestamp column %q of table %s has no time zone, and the server is not in UTC", mapping.Timestamp, t),
			fault.Detail("The records' timestamps could be off by hours."),
			local,
			fault.Do("If it writes UTC, set %s.", cmdline.Setting(variable, "UTC")))
	}
	return nil
}

// leavesUTC reports whether a zone has another offset than zero in any of the next twelve months.
func leavesUTC(zone *time.Location) bool {
	now := time.Now()
	for month := range 12 {
		if _, offset := now.AddDate(0, month, 0).In(zone).Zone(); offset != 0 {
			return true
		}
	}
	return false
}

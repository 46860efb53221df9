package config

import "time"

func maintenanceVariables() []Variable {
	return []Variable{
		{Name: "OUTBOXD_MAINTENANCE_URL", Unset: "the source URL", Secret: true,
			Description: "Database URL for the user that purges and marks rows, and that replaces or drops the publication in `recover` and `teardown`. It must name the same database as `OUTBOXD_SOURCE_URL`.",
			kind: kind{"a URL like OUTBOXD_SOURCE_URL", func(c *Config, v string) error {
				a, err := parseURL(v)
				c.Maintenance.Login.URL = a.String()
				return err
			}}},
		{Name: "OUTBOXD_PURGE_AFTER", Unset: "rows are kept", Description: "Continuously delete delivered rows that are older than this, such as `7d`. With `0s` they are deleted soon after delivery.",
			kind: duration(func(c *Config) *time.Duration {
				c.Maintenance.PurgeAfter = new(time.Duration)
				return c.Maintenance.PurgeAfter
			}, 0)},
		{Name: "OUTBOXD_MARK_DELIVERED", Unset: "rows are not updated", Description: "SQL assignment to apply to each row after its event is delivered, such as `published_at = now()`.",
			kind: text(func(c *Config) *string { return &c.Maintenance.MarkDelivered })},
	}
}

// Package session has what every part of the Postgres source needs: the settings ([Config]), how to connect ([Dialer]),
// which tables are the outbox ([Tables]), and a few ways to run a query.
//
// A source has one of each type, and its parts point to them. A Config never changes. A Dialer and the Tables do, and
// have no locks, so a part that starts a goroutine gives it a copy of what it needs.
package session

import (
	"time"

	"github.com/outboxd/outboxd/source"
)

// Config has the settings that do not concern the connections, the tables' names or snapshots. postgres.Config
// describes the fields.
type Config struct {
	Name              string
	WaitForStandby    bool
	WaitForVisibility bool
	AutoSetup         bool
	OnUpdate          source.OnUpdate
	New               source.Start
	Columns           func(*source.Table) (id, created string, err error)
	TimeZone          func(*source.Table) *time.Location
	Validate          func(*source.Table) error
}

// ConfiguredZone returns the result of TimeZone, or nil.
func (c *Config) ConfiguredZone(t *source.Table) *time.Location {
	if c.TimeZone == nil {
		return nil
	}
	return c.TimeZone(t)
}

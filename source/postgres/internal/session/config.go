package session

import (
	"time"

	"github.com/outboxd/outboxd/source"
)

// Config has the settings that concern neither the connections, nor the tables' names, nor snapshots. It does not
// change once the source exists. postgres.Config describes the fields.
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

package mysql

import (
	"github.com/outboxd/outboxd/internal/contract/capability"
)

// Capabilities returns what outboxd itself uses beyond the exported methods. The result is an internal type, which
// may change in any release.
func (s *Source) Capabilities() capability.Source {
	c := capability.Source{
		Capture:     s.streamer.capture,
		Ownership:   ownerCheck{streamer: s.streamer},
		Labels:      leaseLabels{s.shared},
		SortKeys:    &s.tableReader.sortKeys,
		UseAccount:  s.shared.client.UseAccount,
		CheckResume: s.admin.checkResume,

		GrantUnreadable: s.admin.grantUnreadable,
		WatchUpdates:    s.shared.watchUpdates,
	}
	if s.shared.tables.Tenants != nil {
		c.Tenants = tenantSource{Roster: s.shared.roster, shared: s.shared}
	}
	return c
}

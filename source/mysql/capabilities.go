package mysql

import "github.com/outboxd/outboxd/internal/contract/capability"

// Capabilities returns what outboxd itself uses beyond the exported methods. The result is an internal type, which
// may change in any release.
func (s *Source) Capabilities() capability.Source {
	return capability.Source{
		Capture:         s.streamer.Capture(),
		Ownership:       s.ownership,
		Labels:          s.streamer.Labels(),
		Tenants:         s.tenants,
		SortKeys:        s.rows.SortKeys(),
		UseAccount:      s.client.UseAccount,
		CheckResume:     s.checker.CheckResume,
		GrantUnreadable: s.checker.GrantUnreadable,
		WatchUpdates:    s.streamer.WatchUpdates,
	}
}

package postgres

import (
	"context"

	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/login"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// Capabilities returns what outboxd itself uses beyond the exported methods. The result is an internal type, which
// may change in any release.
func (s *Source) Capabilities() capability.Source {
	c := capability.Source{
		Capture:     s.stream.capture,
		Ownership:   ownerCheck{s.connector},
		Labels:      leaseLabels{s.connector},
		SortKeys:    &s.reader.sortKeys,
		UseAccount:  func(account *login.Account) { s.connector.dialer.client.Account = account },
		CheckResume: s.admin.checkResume,
		Horizon:     s.Horizon,
	}
	if s.connector.dialer.objects.Tenants != nil {
		c.Tenants = tenantSource{s.stream.roster, s.connector}
	}
	return c
}

// tenantSource implements tenant.Source. A tenant is a table that matches a pattern in Config.Tables.
type tenantSource struct {
	*follow.Roster
	connector *connector
}

func (t tenantSource) Tables(ctx context.Context, _ source.Position) (names []string, _ error) {
	db, err := t.connector.dialer.connect(ctx, nil)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	tables, err := t.connector.resolveTables(ctx, db)
	for _, table := range tables {
		names = append(names, eventTableName(table))
	}
	return names, err
}

func (t tenantSource) Unlisted(at source.Position) func(string) bool {
	// While tables are being added, the position is a snapshot.Pair, for which Parse fails. pos then has no patterns,
	// so no name matches.
	pos, _ := position.Parse(at)
	followedPatterns := t.connector.dialer.objects.Tenants.Within(pos.Patterns)
	return follow.Unlisted(followedPatterns, listedTables(pos))
}

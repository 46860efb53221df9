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
	return capability.Source{
		Capture:     s.streamer.Capture(),
		Tenants:     s.streamer.Tenants(),
		Ownership:   s.ownership,
		Labels:      s.streamer.Labels(),
		SortKeys:    s.reader.SortKeys(),
		UseAccount:  func(account *login.Account) { s.dialer.client.Account = account },
		CheckResume: s.checker.checkResume,
		Horizon:     s.Horizon,
	}
}

// tenantSource implements tenant.Source. A tenant is a table that matches a pattern in Config.Tables.
type tenantSource struct {
	*follow.Roster
	dialer   *dialer
	tables   *tableSet
	examiner examiner
}

func (t tenantSource) Tables(ctx context.Context, _ source.Position) (names []string, _ error) {
	db, err := t.dialer.connect(ctx, nil)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	tables, err := t.tables.Resolve(ctx, db)
	for _, table := range tables {
		names = append(names, eventTableName(table))
	}
	return names, err
}

func (t tenantSource) Unlisted(at source.Position) func(string) bool {
	// While tables are being added, the position is a snapshot.Pair, for which Parse fails. pos then has no patterns,
	// so no name matches.
	pos, _ := position.Parse(at)
	followedPatterns := t.dialer.objects.Tenants.Within(pos.Patterns)
	return follow.Unlisted(followedPatterns, listedTables(pos))
}

package stream

import (
	"context"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// tenantSource tells the engine and the commands about the tenants.
type tenantSource struct {
	*follow.Roster
	dialer   *session.Dialer
	tables   *session.Tables
	examiner prereq.Examiner
}

var (
	_ tenant.Source  = tenantSource{}
	_ tenant.Omitter = tenantSource{}
)

func (t tenantSource) Tables(ctx context.Context, _ source.Position) (names []string, _ error) {
	db, err := t.dialer.Borrow(ctx)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	tables, err := t.tables.Resolve(ctx, db)
	for _, table := range tables {
		names = append(names, session.EventTableName(table))
	}
	return names, err
}

func (t tenantSource) Unlisted(at source.Position) func(string) bool {
	// While tables are being added, the position is a snapshot.Pair, for which Parse fails. pos then has no patterns,
	// so no name matches.
	pos, _ := position.Parse(at)
	followedPatterns := t.dialer.Objects.Tenants.Within(pos.Patterns)
	return follow.Unlisted(followedPatterns, session.ListedTables(pos))
}

func (t tenantSource) FindWaiting(ctx context.Context, at source.Position) (all []tenant.Waiting, _ error) {
	db, err := t.dialer.Borrow(ctx)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	listed, err := db.ListTenants(ctx)
	if err != nil {
		return nil, err
	}
	isNew := t.Unlisted(at)
	for _, table := range listed.Names() {
		if !isNew(session.EventTableName(table)) {
			continue
		}
		waiting, err := t.whyWaiting(ctx, db, table)
		if err != nil {
			return nil, err
		}
		if waiting.Found != "" {
			all = append(all, waiting)
		}
	}
	return all, nil
}

// whyWaiting examines a new tenant. The result's Found is "" if the tenant can be published.
func (t tenantSource) whyWaiting(ctx context.Context, db *catalog.Conn, table pgsql.Table) (tenant.Waiting, error) {
	w := tenant.Waiting{Problem: tenant.Problem{Table: session.EventTableName(table)}}
	err := t.examiner.RequireJoinable(ctx, db, table)
	if f := fault.As(err); f != nil {
		w.Found, w.Fix = f.Found, message.Fix(f)
		return w, nil
	}
	if err != nil {
		return w, err
	}

	one := []pgsql.Table{table}
	pub, err := db.ReadPublication(ctx, one)
	if err != nil || pub == nil || len(pub.Unlisted(one)) == 0 {
		return w, err
	}
	w.Found = "the publication does not include it"
	w.Fix = fixes.AsOwner(pub.RepairSQL(one))
	w.Unpublished = true
	w.Addable, err = db.CanAlterPublication(ctx, one)
	return w, err
}

func (t tenantSource) Omit(tables []string) {
	var omitted []pgsql.Table
	for _, name := range tables {
		omitted = append(omitted, pgsql.Table(tenant.Split(name)))
	}
	t.tables.Omit(omitted)
}

package stream

import (
	"context"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
	"github.com/outboxd/outboxd/source/tenant"
)

// tenantSource tells the engine and the commands about the tenants.
type tenantSource struct {
	*follow.Roster
	dialer   *session.Dialer
	tables   *session.Tables
	examiner prereq.Examiner
	columns  table.Chooser // fails for a table that does not suit the settings; may be nil
}

func (t tenantSource) Tables(ctx context.Context, at source.Position) (names []string, _ error) {
	db, err := t.dialer.Borrow(ctx)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	tables, err := t.tables.Resolve(ctx, db)
	isNew := t.Unlisted(at)
	for _, table := range tables {
		name := session.EventTableName(table)
		if !isNew(name) || !t.isEmptyAndLacksColumns(ctx, db, table) {
			names = append(names, name)
		}
	}
	return names, err
}

// isEmptyAndLacksColumns reports whether a tenant is known to have nothing to publish, as during its first migration.
// The position cannot list it until it has its columns.
func (t tenantSource) isEmptyAndLacksColumns(ctx context.Context, db *catalog.Conn, name pgsql.Table) bool {
	if t.columns == nil {
		return false
	}
	if _, err := table.Describe(ctx, db, name, t.columns); !fault.Is(err, fault.CodeTableUnusable) {
		return false
	}
	empty, _ := session.IsEmpty(ctx, db, name)
	return empty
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
		w.Found, w.Fix = f.Summary(), f.Fix.Advice()
		return w, nil //nolint:nilerr // the fault is the result
	}
	if err != nil {
		return w, err
	}

	one := []pgsql.Table{table}
	pub, err := db.ReadPublication(ctx, one)
	if err != nil || pub == nil || len(pub.Unlisted(one)) == 0 {
		return w, err
	}
	if f := fault.As(pub.RejectKeyless(one)); f != nil {
		w.Found, w.Fix = f.Summary(), f.Fix.Advice()
		return w, nil //nolint:nilerr // the fault is the result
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

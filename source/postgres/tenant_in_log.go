package postgres

import (
	"context"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// This file decides whether a new tenant can start without a snapshot. A tenant is a table that matches a pattern in
// OUTBOXD_TABLES. The log is the better source for its rows, because a snapshot misses those that the application has
// already deleted. But the log has only the rows that were written after the table was added to the publication.
//
// Suppose that the connector's position is at LSN 100, and that the table is added to the publication at 120:
//
//   - If its first row is written at 130, a stream from 100 delivers every row, and no snapshot is needed.
//   - If a row was committed at 110, the stream omits it, so the table needs a snapshot.
//   - If a transaction wrote a row at 110 and is still open, the table looks empty, yet the stream will omit that row.
//     So the table is examined only when such transactions have ended.

// findWhollyInLog returns the tenants of which a stream from pos delivers every row. It may scan the log, which moves
// the slot no further than the LSN confirmed.
//
// If one of the other tenants is known to have had rows that the stream omits, it calls Roster.NoteIgnoredRows. Those
// rows can then be reported as lost if the table is dropped before its snapshot.
func (u *tenantUpdater) findWhollyInLog(
	ctx context.Context,
	pos position.Position,
	tenants []pgsql.Table,
	confirmed pglogrepl.LSN,
) (logged []pgsql.Table, _ error) {
	var withRows []pgsql.Table // their rows must be looked for in the log
	followed := pos.FollowedOIDs()
	for _, t := range tenants {
		oid := u.tenants.listed[t]
		// A renamed table is new only by name. The stream already follows it by its OID.
		if _, alreadyFollowed := followed[oid]; alreadyFollowed {
			logged = append(logged, t)
			continue
		}

		history, err := u.db.ReadTenantHistory(ctx, oid)
		if err != nil {
			return nil, err
		}
		onlyLoggedRowsAhead, err := u.awaitUnloggedRows(ctx, t, history)
		if err != nil {
			return nil, err
		}

		empty, err := isEmpty(ctx, u.db, t)
		switch {
		case err != nil:
			return nil, err
		case onlyLoggedRowsAhead && empty:
			logged = append(logged, t)
		case onlyLoggedRowsAhead:
			withRows = append(withRows, t)
		case history.Written: // it has had rows that only a snapshot can supply
			u.tenants.roster.NoteIgnoredRows(t)
		}
	}
	if len(withRows) == 0 {
		return logged, nil
	}
	matching, err := compareWithLog(ctx, u.tenants.dialer, u.db, logComparison{
		Tables:    withRows,
		OIDs:      u.tenants.listed,
		From:      pos.LSN,
		Confirmed: confirmed,
		OnPartial: func(t pgsql.Table) { u.tenants.roster.NoteIgnoredRows(t) },
	})
	if err != nil {
		return nil, err
	}
	return append(logged, matching...), u.provisioner.freeSlotAfterScan(ctx)
}

// awaitUnloggedRows waits, if necessary, for the open transactions that may have written to t before it was added to
// the publication. It reports whether every row that commits in t from now on will be in the log.
func (u *tenantUpdater) awaitUnloggedRows(ctx context.Context, t pgsql.Table, history catalog.TenantHistory) (bool, error) {
	if history.PublishedAtOnce { // no transaction could write to it earlier
		return true, nil
	}
	if !history.Reliable { // this server may omit even later rows, so waiting would prove nothing
		return false, nil
	}
	return u.awaitWriters(ctx, t)
}

// writerPatience limits the wait for the open transactions of a new tenant. No table is published meanwhile.
const writerPatience = time.Minute

// awaitWriters waits for the transactions that have written to a new tenant, and reports whether they have ended.
//
// The wait is normally brief, because the tenant can have a snapshot instead. But if the table looks empty, the
// application may be deleting each row right after inserting it. A snapshot would miss such rows, so awaitWriters then
// waits longer.
func (u *tenantUpdater) awaitWriters(ctx context.Context, t pgsql.Table) (ended bool, _ error) {
	one := []pgsql.Table{t}
	ended, err := u.db.AwaitWriters(ctx, one, catalog.LocalCommitTime)
	if err != nil {
		return false, err
	}
	if ended {
		return true, nil
	}
	empty, err := isEmpty(ctx, u.db, t)
	if err != nil {
		return false, err
	}
	if !empty {
		return false, nil
	}
	u.log.Warn("publishing waits for an open transaction that has written to a new table", zap.Stringer("table", t),
		zap.Duration("at_most", writerPatience))
	return u.db.AwaitWriters(ctx, one, writerPatience)
}

// logComparison is the question that CompareWithLog answers.
type logComparison struct {
	Tables    []pgsql.Table
	OIDs      map[pgsql.Table]uint32
	From      pglogrepl.LSN
	Confirmed pglogrepl.LSN // the scan of the log moves the slot no further than this
	// OnPartial is called for each table of which the log has some rows, but not all.
	OnPartial func(pgsql.Table)
}

// compareWithLog returns the tables whose current rows were all inserted in the log after c.From. It collects the keys of
// the log's inserts, and then looks up each row's key among them. The scan's walsender may still have the slot afterwards.
func compareWithLog(ctx context.Context, d dialer, db *catalog.Conn, c logComparison) (matching []pgsql.Table, _ error) {
	// view is a session that sees the tables as of one moment.
	view, err := d.connectGuarded(ctx, nil)
	if err != nil {
		return nil, err
	}
	defer view.Close()
	const currentSnapshot = ""
	if err := importSnapshot(ctx, view, currentSnapshot); err != nil {
		return nil, err
	}

	// A resumed snapshot needs the keys of the log's inserts too, so this borrows its lateScan (late_rows.go).
	// The first query on view fixes its moment. The scan looks up the end of the log only after that, so it covers
	// every row in the view.
	inserted := &lateRows{tables: map[pgsql.Table]rowIdentity{}}
	scan := lateScan{late: inserted, followed: position.TableOIDs{}, exactOnly: true, written: map[pgsql.Table]bool{}}
	for _, t := range c.Tables {
		id, err := identifyRows(ctx, view, snapshot.Table{Schema: t.Schema, Name: t.Name})
		if err != nil {
			return nil, err
		}
		inserted.tables[t] = id
		scan.followed[c.OIDs[t]] = t
	}
	if err := scan.run(ctx, d, db, c.From, c.Confirmed); err != nil {
		return nil, err
	}

	for _, t := range c.Tables {
		all, err := inserted.hasAllRows(ctx, view, t)
		if err != nil {
			return nil, client.Wrap(err, "compare %s with the log", t)
		}
		if all {
			matching = append(matching, t)
		} else if scan.written[t] { // the log has inserts into t, but not all of them
			c.OnPartial(t)
		}
	}
	// A table that was rewritten meanwhile looks empty in view, and would have matched for that reason alone.
	if err := view.RequireNotRewritten(ctx, c.Tables); err != nil {
		return nil, err
	}
	return matching, nil
}

// hasAllRows reports whether l has the key of every row that view sees in t. It stops soon after the first missing one.
func (l *lateRows) hasAllRows(ctx context.Context, view *catalog.Conn, t pgsql.Table) (all bool, _ error) {
	table, _, err := view.Describe(ctx, t)
	if err != nil {
		return false, err
	}
	indexes, err := l.tables[t].keyColumns(table)
	if err != nil {
		return false, err
	}
	key := make([]string, len(indexes))
	for i, column := range indexes {
		key[i] = pgsql.Quote(table.Columns[column].Name)
	}
	from, err := view.PublishedRows(ctx, t, withoutSystemColumns)
	if err != nil {
		return false, err
	}

	declare := "CLOSE ALL; DECLARE keys CURSOR FOR SELECT " + strings.Join(key, ", ") + " FROM " + from
	if _, err := queryText(ctx, view, declare); err != nil {
		return false, err
	}
	for {
		rows := 0
		missing := false
		err := forEachRow(ctx, view, "FETCH 1000 FROM keys", func(row [][]byte) error {
			rows++
			missing = missing || !l.rows.Contains(t.Schema, t.Name, row)
			return nil
		})
		switch {
		case err != nil:
			return false, err
		case missing:
			return false, nil
		case rows == 0:
			return true, nil
		}
	}
}

package snapshot

import (
	"context"
	"strings"

	"github.com/jackc/pglogrepl"

	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/snapshot"
)

// LogComparison is the question that CompareWithLog answers.
type LogComparison struct {
	Tables    []pgsql.Table
	OIDs      map[pgsql.Table]uint32
	From      pglogrepl.LSN
	Confirmed pglogrepl.LSN // the scan of the log moves the slot no further than this
	// OnPartial is called for each table of which the log has some rows, but not all.
	OnPartial func(pgsql.Table)
}

// CompareWithLog returns the tables whose current rows were all inserted in the log after c.From. It collects the keys
// of the log's inserts, and then looks up each row's key among them. The scan's walsender may still have the slot
// afterwards.
func CompareWithLog(ctx context.Context, d session.Dialer, db *catalog.Conn, c LogComparison) (matching []pgsql.Table, _ error) {
	view, err := d.ConnectGuarded(ctx, nil)
	if err != nil {
		return nil, err
	}
	defer view.Close()
	if err := session.ImportSnapshot(ctx, view, ""); err != nil {
		return nil, err
	}

	// A resumed snapshot needs the keys of the log's inserts too, so this borrows its lateScan.
	// The first query on view fixes its moment. The scan looks up the end of the log only after that, so it covers
	// every row in the view.
	inserted := &LateRows{tables: map[pgsql.Table]rowIdentity{}}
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
func (l *LateRows) hasAllRows(ctx context.Context, view *catalog.Conn, t pgsql.Table) (all bool, _ error) {
	key, err := l.selectKey(ctx, view, t)
	if err != nil {
		return false, err
	}
	from, err := view.PublishedRows(ctx, t, session.WithoutSystemColumns)
	if err != nil {
		return false, err
	}

	declare := "CLOSE ALL; DECLARE keys CURSOR FOR SELECT " + key + " FROM " + from
	if _, err := session.QueryText(ctx, view, declare); err != nil {
		return false, err
	}
	for {
		rows := 0
		missing := false
		err := session.ForEachRow(ctx, view, "FETCH 1000 FROM keys", func(row [][]byte) error {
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

// selectKey returns the select list of the columns that identify a row of t.
func (l *LateRows) selectKey(ctx context.Context, view *catalog.Conn, t pgsql.Table) (string, error) {
	table, err := view.Describe(ctx, t)
	if err != nil {
		return "", err
	}
	indexes, err := l.tables[t].keyColumns(table)
	if err != nil {
		return "", err
	}
	key := make([]string, len(indexes))
	for i, column := range indexes {
		key[i] = pgsql.Quote(table.Columns[column].Name)
	}
	return strings.Join(key, ", "), nil
}

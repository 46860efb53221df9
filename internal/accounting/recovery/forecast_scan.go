package recovery

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// probeRows is how many rows show the size of the others.
	probeRows = 200
	// rowOverhead is the cost of a row besides its values, in bytes.
	rowOverhead = 200
	// A scan is repeated with scanGrowth times the rows, beginning with firstScanRows, for as long as it takes less than
	// quickScan. That limits its time on a slow connection, where abandoning a query would leave a line in the server's log.
	firstScanRows = 20_000
	scanGrowth    = 10
	quickScan     = 1500 * time.Millisecond
)

// scanResult describes the rows that a scan has read. Its audit looks for signs of deleted rows.
type scanResult struct {
	*gap
	all    bool                // the tables have no other rows
	bytes  int                 // of their values
	latest map[string][]string // by table: the ids of the last sampleRows rows
}

// scanUpTo reads more rows than an earlier scan, until it has all or limit, or more would take too long.
func (f *forecaster) scanUpTo(ctx context.Context, s scanResult, limit int) (_ scanResult, err error) {
	for rows := firstScanRows; limit > probeRows; rows *= scanGrowth {
		began := time.Now()
		s, err = f.scan(ctx, min(rows, limit))
		if err != nil || s.all || rows >= limit || time.Since(began) > quickScan {
			break
		}
	}
	return s, err
}

// scan reads at most limit rows, unsorted.
func (f *forecaster) scan(ctx context.Context, limit int) (s scanResult, _ error) {
	router, err := routing.NewRouter(f.cfg)
	if err != nil {
		return s, err
	}
	g, err := f.planner.newGap(ctx)
	if err != nil {
		return s, err
	}
	s = scanResult{gap: g, latest: map[string][]string{}}
	ids := idReader{source: &Source{Columns: routing.IDColumns(f.cfg), Route: router.Route}}
	listed := 0
	err = f.DB.ListFirst(ctx, g.columns, limit, func(rows []database.Listed) error {
		listed += len(rows)
		for i := range rows {
			for _, value := range rows[i].Values {
				s.bytes += len(value.Data)
			}
			if !router.Selects(&rows[i].Row) {
				continue
			}
			table, id, err := ids.read(&rows[i].Row)
			if err != nil {
				return err
			}
			g.audit.AddRow(&evidence.Row{Table: table, ID: id, Created: rows[i].Made}, &rows[i].Row)
			if i >= len(rows)-sampleRows { // an earlier row would be displaced within this batch
				kept := s.latest[table]
				if len(kept) == sampleRows {
					kept = kept[1:]
				}
				s.latest[table] = append(kept, cmdline.EventID(string(id)))
			}
		}
		return nil
	})
	s.all = listed < limit
	return s, err
}

// A sample has up to sampleRows rows of each table, and maxSample in all.
const (
	sampleRows = 500
	maxSample  = 5000
)

// sampleOf returns recent rows that the server can find by an index.
func (f *forecaster) sampleOf(s scanResult) (rows sample) {
	// An unfinished scan has not reached the newest rows. In a single table, a range of its keys selects them.
	if t := s.soleTable(f.cfg); t != nil && !s.all {
		if rows.recent = s.audit.RecentRows(t, maxSample); rows.recent.Column != "" {
			return rows
		}
	}

	nothing := sample{Listing: database.Listing{Where: "1 = 0"}}
	for name, t := range s.tables {
		if routing.CountedColumns(f.cfg)(t).ID == "" { // without an id column, all its rows would be listed
			return nothing
		}
		if len(rows.IDs) < maxSample {
			rows.IDs = append(rows.IDs, s.latest[name]...)
		}
	}
	if len(rows.IDs) == 0 {
		return nothing
	}
	return rows
}

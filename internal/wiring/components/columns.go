package components

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// IDColumns returns a function for source.Listing.Columns, which names a table's id and timestamp columns. It is safe
// for concurrent use.
func IDColumns(c *config.Config) func(*source.Table) (id, created string, err error) {
	type columns struct{ id, created string }
	var mu sync.Mutex
	// There can be up to tenant.Limit tenants, and the log alternates between them, so all are cached. Each version of
	// a table is another key, so the cache is cleared when it grows too large.
	cache := map[*source.Table]columns{}

	return func(t *source.Table) (id, created string, err error) {
		mu.Lock()
		defer mu.Unlock()
		if cached, ok := cache[t]; ok {
			return cached.id, cached.created, nil
		}

		router, err := NewRouter(c)
		if err != nil {
			return "", "", err
		}
		mapping, err := router.Describe(t)
		if len(cache) > 2*tenant.Limit {
			clear(cache)
		}
		if err == nil {
			cache[t] = columns{id: mapping.RowID, created: mapping.TimestampColumn}
		}
		return mapping.RowID, mapping.TimestampColumn, err
	}
}

// MappedColumns returns the columns that a table's records depend on.
func MappedColumns(c *config.Config, t *source.Table) ([]string, error) {
	router, err := NewRouter(c)
	if err != nil {
		return nil, err
	}
	return router.UsedColumns(t)
}

// UnusedColumns returns the names of the columns that a table's records do not depend on. It returns none for a table
// that cannot be published with the current settings.
func UnusedColumns(c *config.Config, t *source.Table) (unused []string) {
	used, err := MappedColumns(c, t)
	if err != nil {
		return nil
	}
	for _, column := range t.Columns {
		if !slices.Contains(used, column.Name) {
			unused = append(unused, column.Name)
		}
	}
	return unused
}

// CountedColumns returns the function that tells package evidence which columns of a table the tally uses. A recovery
// later compares the tally with the table.
func CountedColumns(c *config.Config) evidence.ColumnsFunc {
	return func(t *source.Table) evidence.Columns {
		router, err := NewRouter(c)
		if err != nil {
			return evidence.Columns{}
		}
		mapping, err := router.Describe(t)
		if err != nil { // validation reports an unusable table
			return evidence.Columns{}
		}

		created, _ := creation.Column(t, mapping.TimestampColumn)
		// If OUTBOXD_SNAPSHOT_ORDER_BY is a single column, perhaps quoted, that column is taken for the rows' sequence
		// number. Any other expression is harmless here, because no column has it as its name.
		sequence := strings.Trim(c.Snapshot.OrderBy, " `\"")
		return evidence.Columns{
			ID:       mapping.RowID,
			Created:  created,
			Content:  []string{mapping.AggregateID, mapping.Payload},
			Sequence: sequence,
		}
	}
}

// CreationClocks returns a creation.Clock for each table, by source.Table.String, and logs the zones that it assumes.
// A row's creation time (source.Listed.Made or source.Candidate.Created) may be stored without a time zone. A command
// needs the table's clock to compare such a value with an instant:
//
//	clock.Instant(row.Made)              // when the row was created, in the configured or the most likely zone
//	!row.Made.Before(clock.Lower(since)) // it may have been created at since or later
//	!row.Made.Before(clock.Upper(since)) // it certainly was
func CreationClocks(ctx context.Context, c *config.Config, credentials config.Login, log *zap.Logger) (map[string]creation.Clock, error) {
	db, err := NewSource(c, credentials, nil, log) // nil: the tables are not validated
	if err != nil {
		return nil, err
	}
	zones, err := db.CreationZones(ctx)
	clocks := map[string]creation.Clock{}
	for table, candidates := range zones {
		clocks[table] = creation.FromCandidates(candidates)
	}
	return clocks, err
}

// aggregateColumns returns a function for the sources' Snapshot.Aggregate.
func aggregateColumns(c *config.Config) func(*source.Table) ([]string, bool) {
	return func(t *source.Table) ([]string, bool) {
		router, err := NewRouter(c)
		if err != nil {
			return nil, false
		}
		return router.AggregateColumns(t)
	}
}

// timestampColumn returns a function for the sources' Snapshot.Timestamp.
func timestampColumn(c *config.Config) func(*source.Table) string {
	return func(t *source.Table) string {
		_, name, _ := IDColumns(c)(t) // validation reports an unusable table
		return name
	}
}

// timeZone returns a function for the sources' Config.TimeZone.
func timeZone(c *config.Config) func(*source.Table) *time.Location {
	return func(t *source.Table) *time.Location {
		event, _ := c.EventOf(t.Schema, t.Name)
		return event.TimestampZone
	}
}

package routing

import (
	"slices"
	"strings"
	"sync"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// IDColumns returns a function for database.Listing.Columns, which names a table's id and timestamp columns. It is safe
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

		mapping, err := Describe(c, t)
		if len(cache) > 2*tenant.Limit {
			clear(cache)
		}
		if err == nil {
			cache[t] = columns{id: mapping.RowID, created: mapping.TimestampColumn}
		}
		return mapping.RowID, mapping.TimestampColumn, err
	}
}

// PublishedIDColumn returns the column that identifies a table's rows, if their records carry it as the event id.
// Otherwise it returns "".
func PublishedIDColumn(c *config.Config, t *source.Table) string {
	mapping, _ := Describe(c, t) // validation reports an unusable table
	event, _ := c.EventOf(t.Schema, t.Name)
	if column, _, _ := strings.Cut(mapping.ID, "|"); column != mapping.RowID || event.IDLocation() == "" {
		return ""
	}
	return mapping.RowID
}

// MappedColumns returns the columns that a table's records depend on.
func MappedColumns(c *config.Config, t *source.Table) ([]string, error) {
	router, err := NewRouter(c)
	if err != nil {
		return nil, err
	}
	return router.UsedColumns(t)
}

// FormerColumns is Router.FormerColumns with a router of its own.
func FormerColumns(c *config.Config, t *source.Table) map[string]string {
	router, err := NewRouter(c)
	if err != nil {
		return nil
	}
	return router.FormerColumns(t)
}

// EventColumns returns the function for database.Amending. It ignores errors, because validation reports an unusable
// table.
func EventColumns(c *config.Config) func(*source.Table) database.EventColumns {
	return func(t *source.Table) (columns database.EventColumns) {
		router, err := NewRouter(c)
		if err != nil {
			return columns
		}
		mapping, _ := router.Describe(t)
		columns.ID = mapping.RowID
		columns.Payload = router.PayloadColumn(t)
		columns.Published, _ = router.UsedColumns(t)
		return columns
	}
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
		mapping, err := Describe(c, t)
		if err != nil { // validation reports an unusable table
			return evidence.Columns{}
		}

		created, _ := creation.Column(t, mapping.TimestampColumn)
		// If OUTBOXD_SNAPSHOT_ORDER_BY is a single column, perhaps quoted, that column is taken for the rows' sequence
		// number. Any other expression is harmless here, because no column has it as its name.
		sequence := strings.Trim(c.Snapshot.OrderBy, " `\"")
		return evidence.Columns{
			ID:       mapping.RowID,
			FirstID:  rowIDOf(&mapping),
			Created:  created,
			Content:  []string{mapping.AggregateID, mapping.Payload},
			Sequence: sequence,
		}
	}
}

// IDQuery returns the function for evidence.IDTables.Query.
//
// An application does not update what identifies an event or says where it goes. A filter on any other column, such as a
// status, may select a row only after the log has shown it. So may any filter if the operator has said that rows change.
func IDQuery(c *config.Config) func(*source.Table) (database.IDQuery, bool) {
	return func(t *source.Table) (database.IDQuery, bool) {
		mapping, err := Describe(c, t)
		if err != nil || t.Column(mapping.RowID) < 0 {
			return database.IDQuery{}, false
		}
		query := database.IDQuery{Table: t, Columns: []int{t.Column(mapping.RowID)}}
		if !c.IgnoresUpdates() {
			fixed := []string{mapping.RowID, mapping.AggregateType, mapping.AggregateID, mapping.EventType}
			query.Fixed = slices.DeleteFunc(fixed, func(name string) bool { return t.Column(name) < 0 })
		}
		if mapping.Filter == "" {
			return query, true
		}
		event, _ := c.EventOf(t.Schema, t.Name)
		query.Columns = append(query.Columns, t.Column(event.Filter.By))
		return query, slices.Contains(query.Fixed, event.Filter.By)
	}
}

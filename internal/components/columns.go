package components

import (
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
)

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

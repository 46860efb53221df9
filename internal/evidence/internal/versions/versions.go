// Package versions caches what is derived from a table's definition, so that it is not derived again for each row.
package versions

import "github.com/outboxd/outboxd/source"

// Cache has a value for the latest version of each table. A source.Table is immutable, so a different pointer means
// another version. The zero value is empty. It is not safe for concurrent use.
type Cache[T any] struct {
	last   *entry[T]               // the previous result, which saves the map lookup
	byName map[[2]string]*entry[T] // by schema and table name
}

type entry[T any] struct {
	table *source.Table
	value T
}

// Of returns the value for a version of a table. It calls derive, and allocates, only for a new version.
func (c *Cache[T]) Of(t *source.Table, derive func(*source.Table) T) *T {
	if c.last == nil || c.last.table != t {
		c.last = c.byName[[2]string{t.Schema, t.Name}]
	}
	if c.last == nil || c.last.table != t {
		if c.byName == nil {
			c.byName = map[[2]string]*entry[T]{}
		}
		c.last = &entry[T]{table: t, value: derive(t)}
		c.byName[[2]string{t.Schema, t.Name}] = c.last
	}
	return &c.last.value
}

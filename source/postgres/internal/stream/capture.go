package stream

import (
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/resume"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/tenant"
)

// captureSource implements database.Capture. An instance must not report that it is ready while rows of a configured
// table could still be missed, as they can until a position that lists the table has been saved.
//
// Say that the position lists orders, and the configuration has orders and invoices. Open tells the tracker to await
// invoices. The tracker then reports that table as missing until a saved position lists it.
type captureSource struct {
	*follow.CaptureTracker
	tables  *session.Tables
	tenants *tenant.Selector
}

// CompareTables returns the tables and patterns that the configuration has added to or removed from a position. Tenants
// are represented by their pattern.
func (c captureSource) CompareTables(at source.Position) database.TableChanges {
	named := slices.DeleteFunc(slices.Clone(c.tables.All()), func(t pgsql.Table) bool { return c.tenants.Has(t) })
	return c.Changes(at, follow.Names(named), c.tenants)
}

func (captureSource) DescribePosition(at source.Position) string { return resume.Describe(at) }

// contentsOf returns the tables and patterns that a position lists. It returns none for an unreadable position.
func contentsOf(at source.Position) (c follow.Contents) {
	pos, err := position.Parse(at)
	if err != nil {
		return c
	}
	c.Patterns = pos.Patterns
	c.AnyTables = pos.Fingerprint == "" // a position without a list captures every table
	for _, t := range session.ListedTables(pos) {
		c.Tables = append(c.Tables, t)
	}
	return c
}

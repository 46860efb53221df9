package stream

import (
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
)

// captureSource implements database.Capture. A position captures a table if a stream from that position delivers
// every new row of the table. A table that was just added to the configuration is not captured yet.
type captureSource struct {
	*follow.CaptureTracker
	tables *session.Tables
}

// CompareTables returns the tables and patterns that the configuration has added or removed, relative to a position.
func (c captureSource) CompareTables(at source.Position) database.TableChanges {
	var named []string
	for _, t := range c.tables.Named {
		named = append(named, session.PublicName(c.tables.Server.BinlogName(t)))
	}
	return c.Changes(at, named, c.tables.Selector())
}

func (captureSource) DescribePosition(at source.Position) string { return position.Describe(at) }

// contentsOf returns the tables and patterns of a position. An unreadable position has none.
func contentsOf(at source.Position) (c follow.Contents) {
	p, err := position.Parse(at)
	if err != nil {
		return c
	}
	c.Patterns = p.Patterns
	c.AnyTables = p.Tables == "" // a position without a list applies to whatever is configured
	for _, t := range p.ListedNames() {
		c.Tables = append(c.Tables, t)
	}
	return c
}

// noteUncaptured tells the tracker what the position that is being opened does not capture yet: the tables and patterns
// that were added to the configuration, and the waiting tenants. The stream's tenantWatch then keeps the list of
// tenants up to date.
func (c captureSource) noteUncaptured(at position.Position) {
	c.AwaitEntries(c.CompareTables(at.Encode()).Added)
	c.AwaitTenants(follow.Names(position.DecodeNames(at.Waiting, c.tables.Selector())))
}

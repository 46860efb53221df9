package txn

import (
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Delivered identifies rows that an earlier stream has delivered: those that satisfy both functions.
//
// When a table is added to a connector, a part of the binlog is read again. Say that table A has been streamed up to
// position 150, and the snapshot of the added table B was taken at 100. A new stream reads from 100, for the sake of
// B's rows. Up to 150 it must omit the rows of A, which are published already. From 150 on it treats both tables alike.
type Delivered struct {
	inTransaction func(*header) bool
	inTable       func(*source.Table) bool
}

// DeliveredBefore returns the rows of the selected tables in the transactions before p.
func DeliveredBefore(p position.Position, tables func(*source.Table) bool) *Delivered {
	if !p.HasGTIDs() {
		precedes := func(h *header) bool { return h.start.Before(p.Coordinates()) }
		return &Delivered{inTransaction: precedes, inTable: tables}
	}

	all, allErr := p.GTIDSet()
	contains := func(h *header) bool {
		one, err := position.Position{MariaDB: p.MariaDB, GTIDs: h.String()}.GTIDSet()
		parsed := allErr == nil && err == nil // otherwise the rows are published again, which loses nothing
		return parsed && all.Contain(one)
	}
	return &Delivered{inTransaction: contains, inTable: tables}
}

// tenantChangesApplied reports whether an earlier stream has applied the open transaction's changes to the tenants.
//
// The position lists the tenants and their columns. In the example of [Delivered], the new stream begins at 100 with
// the lists as of 150, so a CREATE TABLE at 120 must not change them again. A decoder that follows no pattern has no
// tenants, and the result is false.
func (d *Decoder) tenantChangesApplied() bool {
	return d.tables.followsPatterns() && d.batch.delivered != nil && d.batch.delivered.inTransaction(&d.tx.header)
}

// isAdded reports whether o is an added table. d.batch.delivered must not be nil.
func (d *Decoder) isAdded(o *outbox) bool {
	name := o.configuredName()
	return !d.batch.delivered.inTable(&source.Table{Schema: name.Schema, Name: name.Name})
}

// positionReflects reports whether the position already reflects a statement, which must then not be applied again.
// That is so if tenantChangesApplied, unless the statement is about an added table.
func (d *Decoder) positionReflects(ddl *sqltext.DDL) bool {
	touchesAdded := func(o outbox) bool { return ddl.Touches(o.TableName) && d.isAdded(&o) }
	return d.tenantChangesApplied() && !slices.ContainsFunc(d.tables.outboxes, touchesAdded)
}

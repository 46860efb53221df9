// Package ordering finds the order in which to read a table's rows, for a snapshot or an ordered listing.
//
// A table does not record the order in which its rows were committed. A source describes the table in a [TableInfo],
// and [Choose] derives an [Order] from that definition which matches the commit order within each aggregate. The source
// then verifies it against the rows.
//
// A counter is a column that the database numbers at each insert.
package ordering

package compare

import "slices"

// A tenant is a table that a pattern in OUTBOXD_TABLES selects. Tenants share topics but number their events
// independently, so two of them can have rows with the same id, key and value. Their records then look alike. This
// file keeps the search for rows that Kafka lacks (gapFinder) from taking one tenant's record for another's.

// isTenant is Options.IsTenant for an index into c.names. It caches the answers.
func (c *Comparison) isTenant(table int64) bool {
	if c.opts.IsTenant == nil {
		return false
	}
	for int(table) >= len(c.tenants) {
		c.tenants = append(c.tenants, c.opts.IsTenant(c.names[len(c.tenants)]))
	}
	return c.tenants[table]
}

// ownerOf returns a value that, together with a key, identifies an aggregate. The same key in two tenants means two
// aggregates. All other tables share their aggregates, and get noTable.
func (c *Comparison) ownerOf(table int64) int64 {
	if c.isTenant(table) {
		return table
	}
	return noTable
}

// hasOwnRecord reports whether a record that equals rows[i] can have come from that row, and not from another tenant's.
// g has the records with the row's topic and id, and at least one of them must equal the row. The delivered field of
// rows[:i] must be set already.
//
// Tenants a, b and c have equal rows, and Kafka has two such records. The row of a precedes the checkpoint, so one
// record is a's. The other goes to b, which is asked first. None is left for c, whose row is therefore absent.
func (f *gapFinder) hasOwnRecord(g *group, rows []candidate, i int) bool {
	row := &rows[i]
	if !f.isTenant(row.table) { // only tenants compete for records
		return true
	}
	if !f.FollowsCheckpoint(f.originOf(&row.origin)) { // a row that may precede the checkpoint has the first claim
		return true
	}
	differs := func(record observed) bool { return !row.produced(record) }
	equal := slices.DeleteFunc(slices.Concat(g.records, g.replays), differs) // the records that equal the row

	// The events from before the checkpoint are counted twice, by their records and by their rows, and the larger count
	// applies. The rows alone would not do, because they may have been purged.
	oldRecords := f.countOldRecords(row, equal)
	oldRows, servedRows := f.countRivalRows(rows, i, equal[0])
	taken := max(oldRows, oldRecords) + servedRows
	return len(equal) > taken
}

// countOldRecords returns how many of the records that equal row belong to other events, from before the checkpoint.
func (f *gapFinder) countOldRecords(row *candidate, equal []observed) (oldRecords int) {
	for _, record := range equal {
		if record.at > f.ReadUntil.UnixMicro() { // ReadUntil is the time of the last commit before the checkpoint
			continue
		}
		// Commit times can be whole seconds, so the row's own record may seem to precede the checkpoint. It counts as
		// old only if it clearly predates the row, or if it may come from another tenant's deleted row. The latter
		// may have the row published twice, which is better than losing it.
		predatesRow := record.at < row.createdAt()-second
		if predatesRow || f.TenantRowsDeleted {
			oldRecords++
		}
	}
	return oldRecords
}

// countRivalRows counts the rows of other tables that equal record, and have a better claim to it than rows[i]. The old
// ones may precede the checkpoint. The served ones follow it, but were asked first and have been given a record.
func (f *gapFinder) countRivalRows(rows []candidate, i int, record observed) (old, served int) {
	for j := range rows {
		other := &rows[j]
		isRival := other.table != rows[i].table && other.produced(record)
		if !isRival {
			continue
		}
		if !f.FollowsCheckpoint(f.originOf(&other.origin)) {
			old++
		} else if j < i && other.delivered {
			served++
		}
	}
	return old, served
}

// mayShareRecords reports whether a record that equals a row may be another tenant's, so that its offset says nothing
// about the row's order.
func (f *gapFinder) mayShareRecords(g *group, row *candidate) bool {
	equal := 0
	for _, record := range g.records {
		if row.produced(record) {
			equal++
		}
	}
	return f.isTenant(row.table) && equal > 1
}

package planted

// A bug is the replacement of one piece of text in a file of the product.
type bug struct{ name, file, correct, wrong string }

// engineBugs are for the simulation's fixed seeds.
var engineBugs = []bug{
	{"an ack out of order settles earlier batches", "internal/pipeline/tracker.go",
		"k.queue[k.head].settled {", "(k.queue[k.head].settled || k.queue[len(k.queue)-1].settled) {"},
	{"a failed save is confirmed", "internal/pipeline/saver.go",
		"s.reportFailure(r.err)", "s.reportFailure(r.err); s.stream.Confirm(r.progress.pos)"},
	{"no reload after a commit with an unknown outcome", "internal/pipeline/startup.go",
		"s.checkpointLoaded = false // only the checkpoint", "// only the checkpoint"},
	{"a successor's checkpoint is taken for our own", "internal/pipeline/checkpointer.go",
		"c.Equal(k.last) || slices.ContainsFunc(k.inDoubt, c.Equal)", "c.Name == k.last.Name"},
	{"the sink sends without the lease", "internal/pipeline/startup.go",
		"s.sink.Guard(s.lease.Valid)", "s.sink.Guard(func() bool { return true })"},
	{"saves are not fenced", "internal/pipeline/leased_store.go",
		"c.Store.Under(lease)", "c.Store.Under(nil)"},
	{"a holder that is cut off keeps the lease, as in release 0.7.0", "internal/pipeline/give_way.go",
		"go w.run(wasStandby)", "_ = w"},
	{"the end of a general outage moves the lease", "internal/pipeline/give_way.go",
		"time.Since(since) >= giveWayAfter", "time.Since(since) >= 0"},
	{"an event is parked before earlier ones settle", "internal/pipeline/rejection.go",
		"err := h.letters.awaitEarlier(ctx)\n", "err := ctx.Err()\n"},
	{"a failed release consumes its letters", "internal/pipeline/publisher.go",
		"if err == nil {\n\t\tr.Acknowledged()", "if r.Acknowledged(); err == nil {"},
	{"the proof misses events that join a parked entry", "internal/evidence/parked.go",
		"case e.Last == old.Last && e.Events == old.Events:", "case e.Last >= old.Last:"},
	{"a snapshot's cursor is one row ahead", "source/snapshot/batcher.go",
		"b.cursor.advance(b.lastKey.values(), b.read, b.skipped)", "b.cursor.advance(key.values(), b.read, b.skipped)"},
	{"recover omits rows committed before the new slot", "internal/accounting/recovery/table_stream.go",
		"return s.Replaced && !logged.Contains(table, id), nil", "return false, nil"},
}

// accountingBugs are for the unit tests.
var accountingBugs = []bug{
	// These delete an undelivered row.
	{"the rows of a deleted topic are purged", "internal/evidence/objection.go",
		"mayGo = v.elsewhere", "mayGo = v.elsewhere || seen.Record == NoTopic"},
	{"the search for a loss ends after its first window", "internal/accounting/purge/keeper.go",
		"if err := k.surveyRows(", "page.Done = true; if err := k.surveyRows("},
	{"a boundary waives every objection", "internal/accounting/purge/table.go",
		"(objection.Waivable && boundary.includes(&rows[i]))", "boundary.includes(&rows[i])"},
	{"the name of one loss gives up the next", "internal/evidence/offers.go",
		"LossPrefix + hashOfKeys(o.keys)", "LossPrefix + hashOfKeys([]string{topic})"},
	{"a row that may be altered is no longer kept for its loss", "internal/evidence/objection.go",
		`o.Reason != "" && !o.Waivable`, `o.Reason != ""`},
	{"one row with a record ends its period's loss", "internal/evidence/recovery_losses.go",
		"hasRecord && (soFar || !anyBefore)", "hasRecord || (soFar && anyBefore)"},
	{"an unreadable parked aggregate keeps the rows of only one table", "internal/evidence/parked.go",
		"!entry.Whole && entry.Key == nil", "!entry.Whole"},
	{"the first row of a long loss is not kept", "internal/evidence/incident.go",
		"n < i.MinID", "n <= i.MinID"},
	{"a census clears a gap that appeared while it ran", "internal/evidence/recorder_seal.go",
		"upToDate && err == nil", "err == nil"},

	// These reorder a recovery.
	{"the last row that may precede skimmed ones passes for safe", "internal/evidence/skim_publish.go",
		"row.Rank <= s.order.unsafeUpTo", "row.Rank < s.order.unsafeUpTo"},
	{"a single overtaken event needs no decision", "internal/accounting/recovery/review.go",
		"late.Count > 0", "late.Count > 1"},
	{"a pair that agrees with the sort key erases a dispute", "internal/accounting/compare/gap_order.go",
		"c.found.Needed[sorting] |= sortKey.Disputes(", "c.found.Needed[sorting] = sortKey.Disputes("},
	{"the log is sorted by the key that it should test", "internal/accounting/compare/gap_order.go",
		"cmp.Compare(a.logRank, b.logRank)", "cmp.Compare(a.Rank, b.Rank)"},
	{"a pooled id passes for later than the skimmed rows", "internal/evidence/skim_order.go",
		"!s.order.isFollowedBy(listed, column) || !", "!s.order.isFollowedBy(listed, column) && !"},
	{"superseded letters are parked again only if the log has them", "internal/evidence/recovery.go",
		"row.InLog || facts.Tally == tally.NeverRead", "row.InLog"},

	// These make a recovery omit a row.
	{"an old creation time excuses an overdue record", "internal/evidence/status.go",
		"e.Tally == tally.Aged && e.Record == MayBeGone", "e.Tally == tally.Aged"},
	{"a row of the same second passes for the witness", "internal/evidence/internal/tally/witness.go",
		"w.Created%microsPerSecond != 0 &&", "w.Created != 0 &&"},

	// These pass a verify that should fail.
	{"compaction explains the last event of a key", "internal/accounting/compare/absence.go",
		"(keyReplaced || mayBeDeleted) && event.mayBeCompacted(partitions, !keyReplaced)", "event.mayBeCompacted(partitions, mayBeDeleted && !keyReplaced)"},
	{"retention in one partition explains a loss in another", "internal/accounting/compare/absence.go",
		"if !inPartition(event.partitionHash, partition.Partition, len(partitions)) {", "if partition.Start == 0 && !inPartition(event.partitionHash, partition.Partition, len(partitions)) {"},
	{"a deploy that was rolled back counts as a move", "internal/evidence/places.go",
		"period.Settings.Cluster == ledger.Stdout || isDetour(periods, i, now)", "period.Settings.Cluster == ledger.Stdout"},
	{"retention explains a row that went to a mistaken topic", "internal/evidence/audit_losses.go",
		"place.lost || (unexplained && followsCopy(", "unexplained && (place.lost || followsCopy("},
	{"a census forgets a skipped log whose rows were deleted", "internal/evidence/internal/ledger/unpublished.go",
		"e.isSuspected() && e.Rows.Empty()", "e.isOpenGap() && e.Rows.Empty()"},
	{"any record with its id will do for a row that was read after a takeover", "internal/evidence/audit_verdict.go",
		"case v.foreign && hasEqual:", "case v.foreign:"},

	// This raises an alarm about a healthy connector.
	{"rows that the filter omits count as having bypassed the log", "internal/evidence/tables.go",
		"; ts.Selects(&row.Row) {", "; row.Table != nil {"},
}

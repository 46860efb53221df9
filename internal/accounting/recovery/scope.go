package recovery

// A scope is how much a recovery compares. Comparing all rows with all records is slow, and nothing is published
// meanwhile.
//
// So an automatic recovery begins with a narrow scope, and otherwise relies on the tally. If that accounts for the rows
// 1 to 1000 and the table ends at 1010, only the last 10 are looked for, at the end of each partition. A doubt
// about one span of the tally widens only that span, and a missing row widens the comparison from that row on.
//
// If a narrow scope leaves any doubt, the comparison is repeated in a wider one, so a narrow scope never makes a
// recovery refuse. At worst it overlooks the record of an event that was sent after the last save, and that event is
// published twice.
type scope int

// The scopes, from the narrowest to the widest.
const (
	shortcutScope scope = iota // the rows that the tally does not account for, and each partition's last records
	tableScope                 // all rows, and the records since the oldest of them
	fullScope                  // all rows and all records
)

// narrowestScope returns the scope to try first.
func (p *planner) narrowestScope() scope {
	if p.mode.repairsEarlier || !p.tallyCoversEarlierRows() {
		return fullScope
	}
	// Two tenants can have equal rows, so a record may belong to either. Deciding that takes both rows, and
	// shortcutScope might compare only one of them.
	if p.cfg.HasPatterns() {
		return tableScope
	}
	return shortcutScope
}

// tallyCoversEarlierRows reports whether the tally can stand in for comparing the rows from before the log was lost.
func (p *planner) tallyCoversEarlierRows() bool {
	// The checkpoint may be inside a transaction. The tally does not count the delivered rows of that one, which
	// exactly-once delivery must not repeat.
	if p.diagnosis.stored.Checkpoint.Done.Rows > 0 {
		return false
	}
	// It also lacks rows if it began later than the connector, or if a part of the log was never read.
	return p.diagnosis.state.CountsAllRows() && !p.diagnosis.hasSkippedLog()
}

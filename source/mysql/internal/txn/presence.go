package txn

import (
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// presenceInterval is how often a table without new rows is checked for existence while the binlog advances.
const presenceInterval = 10 * time.Second

// presence is what is known about the existence of one outbox's table. A logged rename or drop resets it.
//
// If a table is renamed with sql_log_bin=0, its rows arrive under an unknown name and would be skipped silently. So the
// decoder asks the server from time to time whether each table without new rows still exists.
//
// The server's answer describes the present, which the decoder may not have reached. Suppose that the decoder is at
// offset 100, the binlog ends at 500, and the table is missing. The binlog from 100 to 500 is then scanned:
//
//   - If it renames the table, the decoder will follow that rename. The server is not asked again before 500.
//   - If it drops the table, that statement is left to the decoder too.
//   - If it does neither, the stream publishes the rows up to 500, and then stops with a fault.
type presence struct {
	hadRows  bool               // the binlog had rows of the table since the last check
	lastSeen *position.Position // the table existed at or after this position; nil if it was never seen

	// If the table is found missing, one of these is set to the end of the binlog at that time, 500 in the example.
	renamedBefore binlog.Coordinates // a rename before this point explains the absence
	missingAt     binlog.Coordinates // nothing before this point explains it
}

// isRenameAhead reports whether a scan has found a rename that the decoder may not have reached yet.
func (p *presence) isRenameAhead(decoderAt *position.Position) bool {
	return p.renamedBefore.File != "" && decoderAt.Coordinates().Before(p.renamedBefore)
}

// hasVanished reports whether the table was found missing without an explanation in the binlog.
func (p *presence) hasVanished() bool { return p.missingAt.File != "" }

// needsQuery reports whether the server must be asked for the table, with the decoder at the given position.
func (p *presence) needsQuery(at *position.Position) bool {
	if p.isRenameAhead(at) || p.hasVanished() {
		return false
	}
	return p.lastSeen == nil || *p.lastSeen != *at // it was never seen, or the binlog has advanced since
}

// checkPresence returns an error once a table is missing and the binlog up to that moment does not explain it.
// A failed query is retried at the next interval.
func (c *tableCache) checkPresence(now time.Time, cur *cursor) error {
	if c.lookup.TableExists == nil || now.Sub(c.presenceCheckedAt) < presenceInterval {
		return nil
	}
	previous := c.presenceCheckedPos
	at := cur.position()
	c.presenceCheckedAt = now
	c.presenceCheckedPos = &at

	for i := range c.outboxes {
		o := &c.outboxes[i]
		p := &o.presence
		switch {
		case c.scope.configured.Has(o.configuredName()):
			// A tenant is not checked. It may be dropped, and if it gets another name that matches, it is found again.
		case p.hadRows: // its rows show that it existed after the previous check
			p.hadRows = false
			p.lastSeen = previous
		case p.needsQuery(&at):
			// Until the decoder has completed a transaction, the offset in at may be another server's.
			offsetIsReliable := cur.last.isSet()
			c.queryPresence(o, &at, offsetIsReliable)
		}

		if p.hasVanished() && !at.Coordinates().Before(p.missingAt) { // the rows up to missingAt have been read
			return fault.New(fault.CodeTableMissing, fault.ExitPosition, nil,
				fmt.Sprintf("table %s is gone and the binlog does not show why (sql_log_bin=0?)", o.TableName),
				fault.Detail("Rows inserted under another name since %s are not published.", p.lastSeen.Coordinates()),
				position.FixUseNewName("If it was renamed,", c.connector),
				fault.Do("If it was dropped, create it."),
				fault.Run("Then read the gap again with:", p.lastSeen.ForAnyTables().SetCommand()))
		}
	}
	return nil
}

// queryPresence asks the server whether a table exists, and records the answer in o.presence. If the table is missing,
// it scans the binlog from at, provided that the offset of at is reliable.
func (c *tableCache) queryPresence(o *outbox, at *position.Position, offsetIsReliable bool) {
	exists, err := c.lookup.TableExists(o.TableName)
	if err != nil { // the next check asks again
		return
	}
	if exists {
		o.presence.lastSeen = at
		return
	}
	if o.presence.lastSeen == nil || !offsetIsReliable { // a table that was never seen cannot be said to have vanished
		return
	}

	// The table is missing. Scan the rest of the binlog for a statement that explains that.
	history, err := c.lookup.History(TableHistory{Name: o.TableName, At: at.Coordinates()})
	if err != nil { // also the result of a logged DROP, which the decoder will get to
		return
	}
	if history.renames == 0 {
		o.presence.missingAt = history.At
	} else {
		o.presence.renamedBefore = history.At
	}
}

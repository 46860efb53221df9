// Package position defines a [Position] in the binlog and its stored text, and answers three questions about a server:
//
//   - Where is the end of its binlog, or the place that an operator has named? ([Locator], [LogEnd])
//   - Can a stream resume from a saved position without a gap, and how must it request the dump? ([Validator], [Start])
//   - If it cannot, which part of the binlog can a recovery still read? ([Remainder])
//
// A position resumes either by GTIDs or, in file mode, by file and offset. A MySQL position has a set of GTIDs, such as
// UUID:1-100. A MariaDB GTID is DOMAIN-SERVER-SEQUENCE, and a position has the last one that was read in each
// replication domain, also in file mode.
//
// An XA transaction is undecided while it is prepared, but neither committed nor rolled back. Its rows precede the
// position and have not been published, so the position says where to read them again.
//
// A position also lists its tables, which a [TableSet] compares with the configured ones.
package position

import (
	"cmp"
	"fmt"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Position is the decoded form of a source.Position. [Position.Encode] describes its text.
//
// A MySQL position identifies its server by the UUIDs in its GTIDs, or by ServerUUID in file mode. MariaDB's GTIDs do
// not identify a server (unrelated ones share 0-1-n), so the file and offset are validated along with them.
//
// A server that was reset or rebuilt reuses file names, offsets and GTIDs. So a position also records the last
// transaction and its commit time, and the server must show that same transaction before anything after it is read. If
// no transaction precedes the position in its file, the file's creation time is compared instead. MySQL's original
// commit time is the same on every replica, so the check also holds after a failover. For MariaDB, see commitWindow.
type Position struct {
	MariaDB    bool
	ServerUUID string // MySQL in file mode: the server that File and Offset belong to
	GTIDs      string // canonical text; empty for MySQL in file mode
	ByGTID     bool   // resume by GTIDs rather than by File and Offset
	File       string
	Offset     uint64 // after the last transaction

	LastGTID    string    // of the last transaction; "" if it has none or none was seen
	LastOffset  uint64    // of its first event in File; 0 if unknown
	LastCommit  time.Time // its original commit time, in seconds on MariaDB and microseconds on MySQL; zero if unknown
	FileCreated uint32    // Unix time at which File was created, if LastOffset is 0; 0 if unknown

	Galera Galera
	// Server is a hash of the identity of the server that was being read. It is empty in file mode on MySQL, and if it
	// is unknown.
	Server string

	// The start of the oldest undecided XA transaction with outbox rows, which must be read again from there. Empty if
	// there is none, or with MySQL's GTIDs.
	XAFile   string
	XAOffset uint64
	// UnrelatedXA lists the undecided XA transactions without outbox rows (XASet.Encode). They need not be read again,
	// so the server may purge the binlog files in which they were prepared.
	UnrelatedXA string

	// Filtered means that the server's binlog filters have excluded one of the tables at some time after the position.
	Filtered bool

	Tables   string           // the tables delivered up to here (TableSet.Encode); "" means all configured ones
	Renamed  string           // other names of those tables (EncodeAliases)
	Columns  string           // their columns at this position (schema.Set.Encode); "" if unknown
	Counters string           // those whose ids may have gone back (Counters.Encode)
	Snapshot *snapshot.Cursor // the rows to read before the binlog, or nil
	Tenants
}

// WithSnapshot returns p with another snapshot cursor.
func (p Position) WithSnapshot(c *snapshot.Cursor) Position {
	p.Snapshot = c
	return p
}

// On returns p as a position that is read on a server. Only one with GTIDs can move to another.
func (p Position) On(server *client.Server) Position {
	if p.HasGTIDs() {
		p.Server = serverHash(server)
	}
	return p
}

// ServerChanged reports whether a position was saved on another server than the given one.
func ServerChanged(at source.Position, server *client.Server) bool {
	saved, err := Parse(snapshot.KnownPosition(at))
	return err == nil && saved.Server != "" && saved.Server != serverHash(server)
}

// GTIDSet parses p.GTIDs.
func (p Position) GTIDSet() (mysql.GTIDSet, error) {
	flavor := mysql.MySQLFlavor
	if p.MariaDB {
		flavor = mysql.MariaDBFlavor
	}
	return mysql.ParseGTIDSet(flavor, p.GTIDs)
}

// Coordinates returns the position's file and offset.
func (p Position) Coordinates() binlog.Coordinates {
	return binlog.Coordinates{File: p.File, Offset: p.Offset}
}

// SetCommand returns the command that moves the checkpoint to p.
func (p Position) SetCommand() string {
	return "outboxd checkpoint set --to " + cmdline.ShellQuote(string(p.Encode()))
}

// HasGTIDs reports whether the position tracks GTIDs. MariaDB's positions do so in file mode too.
func (p Position) HasGTIDs() bool { return p.MariaDB || p.ByGTID }

// UsesMySQLGTIDs reports whether the GTID set alone determines where reading resumes. File and Offset are then only
// informative.
func (p Position) UsesMySQLGTIDs() bool { return p.ByGTID && !p.MariaDB }

// NeedsXAPrepare reports whether an undecided XA transaction with outbox rows must be read again, from XAFile.
func (p Position) NeedsXAPrepare() bool { return p.XAFile != "" }

// withoutXAPrepare returns p without XAFile and XAOffset, which do not help to identify the server.
func (p Position) withoutXAPrepare() Position {
	p.XAFile = ""
	p.XAOffset = 0
	return p
}

// knowsLastTransaction reports whether p has the GTID and the commit time of the transaction before it.
func (p Position) knowsLastTransaction() bool { return p.LastGTID != "" && !p.LastCommit.IsZero() }

// CheckCommitTime fails unless found, the commit time of the position's last transaction on this server, matches the
// stored one.
func (p Position) CheckCommitTime(found time.Time) error {
	if found.Equal(p.LastCommit) {
		return nil
	}
	name := cmp.Or(p.LastGTID, fmt.Sprintf("%s:%d", p.File, p.LastOffset))
	return fault.New(fault.CodeDiverged, fault.ExitPosition, nil, cmdline.DatabaseIsBehind,
		fault.Detail("It has another transaction in place of the last one that was read: %s was committed at %s, but on this server at %s.",
			name, p.LastCommit.Format(time.RFC3339Nano), found.Format(time.RFC3339Nano)),
		fault.Detail("A reset of the binlog has that effect too."),
		FixIfSameServer)
}

// withCanonicalGTIDs returns p with the canonical text of a set that came from the server.
func (p Position) withCanonicalGTIDs(gtids string) (Position, error) {
	p.GTIDs = gtids
	set, err := p.GTIDSet()
	if err != nil {
		return p, fmt.Errorf("parse the server's GTIDs: %w", err)
	}
	p.GTIDs = set.String()
	return p, nil
}

// AtOrAfter reports whether a is at or after b. Both must come from the same server or its replicas. It is false if
// either cannot be parsed.
func AtOrAfter(a, b source.Position) bool {
	later, err := Parse(a)
	if err != nil {
		return false
	}
	earlier, err := Parse(b)
	if err != nil {
		return false
	}
	// The rows of an undecided XA transaction precede the position, but have not been delivered.
	return !later.NeedsXAPrepare() && later.covers(earlier)
}

// covers reports whether every transaction before other is also before p.
func (p Position) covers(other Position) bool {
	if !p.HasGTIDs() {
		return !p.Coordinates().Before(other.Coordinates())
	}
	own, err := p.GTIDSet()
	if err != nil {
		return false
	}
	others, err := other.GTIDSet()
	if err != nil {
		return false
	}
	return own.Contain(others)
}

// unionGTIDs returns the union of two MySQL GTID sets, or a if either is malformed.
func unionGTIDs(a, b string) string {
	set, err := mysql.ParseMysqlGTIDSet(a)
	if err != nil {
		return a
	}
	if err := set.Update(b); err != nil {
		return a
	}
	return set.String()
}

// Package position defines binlog positions and their stored format, creates them on a server (Locator), and validates
// that a server can resume from one without a gap (Validator). Only those two types do I/O.
package position

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/packed"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
)

// Position is the decoded form of a source.Position.
//
// The text is "my1?" (MySQL) or "maria1?" (MariaDB), followed by query-escaped fields in a fixed order. The digit is
// the version, and an unknown one is rejected. Version 2 adds a snapshot cursor, which an older reader must not ignore
// because it would skip the remaining rows. Version 4 has patterns and possibly a cursor, and its long fields are
// compressed by package packed. For example:
//
//	my1?by=gtid&file=…&pos=…&at=…&from=…&last=…&gtids=…&tables=…
//	my1?by=file&file=…&pos=…&uuid=…&born=…&held=…&heldpos=…&tables=…&renamed=…
//	maria2?by=gtid&file=…&pos=…&gtids=…&tables=…&snapshot=…
//
// at is LastCommit in Unix microseconds, from is LastOffset, born is FileCreated, held is XAFile, and xa is UnrelatedXA.
// A reader ignores the fields that it does not know.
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

	// The start of the oldest undecided XA transaction with outbox rows. Empty if there is none, or with MySQL's GTIDs.
	XAFile   string
	XAOffset uint64
	// UnrelatedXA has undecided XA transactions without outbox rows (XASet.Encode). Their prepares may be purged.
	UnrelatedXA string

	Tables   string           // whose rows are delivered up to here (TableSet.Encode); "" means any tables
	Renamed  string           // other names of those tables (EncodeAliases)
	Columns  string           // of those tables at this position (schema.Set.Encode); "" if unknown
	Snapshot *snapshot.Cursor // the rows to read before the binlog, or nil
	Tenants
}

func (p Position) version() string {
	version := "1"
	if p.Snapshot != nil {
		version = "2"
	}
	if p.Patterns != "" {
		version = "4"
	}
	if p.MariaDB {
		return "maria" + version
	}
	return "my" + version
}

// Encode returns the position's text, which is a stored format.
func (p Position) Encode() source.Position {
	mode := "file"
	if p.ByGTID {
		mode = "gtid"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s?by=%s&file=%s&pos=%d", p.version(), mode, url.QueryEscape(p.File), p.Offset)
	optional := func(name, value string) {
		if value != "" {
			b.WriteString("&" + name + "=" + url.QueryEscape(value))
		}
	}
	list := func(name, value string) {
		if value != "" {
			b.WriteString(packed.Field(name, value, p.Patterns != ""))
		}
	}
	optional("uuid", p.ServerUUID)
	if !p.LastCommit.IsZero() {
		b.WriteString("&at=" + strconv.FormatInt(p.LastCommit.UnixMicro(), 10))
	}
	if p.LastOffset > 0 {
		b.WriteString("&from=" + strconv.FormatUint(p.LastOffset, 10))
	}
	if p.FileCreated > 0 {
		fmt.Fprintf(&b, "&born=%d", p.FileCreated)
	}
	if p.XAFile != "" {
		fmt.Fprintf(&b, "&held=%s&heldpos=%d", url.QueryEscape(p.XAFile), p.XAOffset)
	}
	optional("xa", p.UnrelatedXA)
	b.WriteString(p.Galera.encode())
	optional("last", p.LastGTID)
	optional("gtids", p.GTIDs)
	list("tables", p.Tables)
	list("patterns", p.Patterns)
	list("fresh", p.Fresh)
	list("waiting", p.Waiting)
	optional("renamed", p.Renamed)
	if p.Columns != "" { // it needs no escaping
		b.WriteString("&columns=")
		b.WriteString(p.Columns)
	}
	if p.Snapshot != nil {
		list("snapshot", p.Snapshot.Text())
	}
	return source.Position(b.String())
}

// WithSnapshot returns p with another snapshot cursor.
func (p Position) WithSnapshot(c *snapshot.Cursor) Position {
	p.Snapshot = c
	return p
}

// Parse decodes the result of Encode.
func Parse(pos source.Position) (Position, error) {
	version, rest, ok := strings.Cut(string(pos), "?")
	p := Position{MariaDB: strings.HasPrefix(version, "maria")}
	q, err := url.ParseQuery(rest)
	if err != nil {
		return Position{}, fmt.Errorf("parse position: %w", err)
	}
	if strings.HasSuffix(version, "4") {
		if err := packed.Expand(q); err != nil {
			return Position{}, fmt.Errorf("parse position: %w", err)
		}
		p.Tenants = Tenants{Patterns: q.Get("patterns"), Fresh: q.Get("fresh"), Waiting: q.Get("waiting")}
	}
	if strings.HasSuffix(version, "2") || (p.Patterns != "" && q.Has("snapshot")) {
		p.Snapshot, err = snapshot.ParseCursor(q.Get("snapshot"))
		if err != nil {
			return Position{}, fmt.Errorf("parse position: %w", err)
		}
	}
	if !ok || version != p.version() {
		return Position{}, fmt.Errorf("parse position: %q is not a MySQL or MariaDB position of a known version", version)
	}
	p.File, p.ServerUUID, p.GTIDs, p.LastGTID, p.Tables = q.Get("file"), q.Get("uuid"), q.Get("gtids"), q.Get("last"), q.Get("tables")
	p.UnrelatedXA, p.Columns = q.Get("xa"), q.Get("columns")
	if url.QueryEscape(p.Columns) != p.Columns {
		return Position{}, fmt.Errorf("parse position: columns: malformed text")
	}
	p.Renamed = q.Get("renamed")
	if p.Renamed != EncodeAliases(p.Aliases()) {
		return Position{}, fmt.Errorf("parse position: renamed: malformed list %q", p.Renamed)
	}
	var invalid error
	number := func(name string, bits int, required bool) uint64 {
		n, err := strconv.ParseUint(q.Get(name), 10, bits)
		if err != nil && invalid == nil && (required || q.Get(name) != "") {
			invalid = fmt.Errorf("parse position: %s: %w", name, err)
		}
		return n
	}
	p.Offset, p.LastOffset, p.FileCreated = number("pos", 64, true), number("from", 64, false), uint32(number("born", 32, false))
	p.XAFile = q.Get("held")
	if p.XAFile != "" {
		p.XAOffset = number("heldpos", 64, true)
	}
	if invalid != nil {
		return Position{}, invalid
	}
	if at := q.Get("at"); at != "" {
		us, err := strconv.ParseInt(at, 10, 64)
		if err != nil {
			return Position{}, fmt.Errorf("parse position: at: %w", err)
		}
		p.LastCommit = time.UnixMicro(us).UTC()
	}
	p.Galera, err = parseGalera(q)
	if err != nil {
		return Position{}, fmt.Errorf("parse position: %w", err)
	}
	p.ByGTID = q.Get("by") == "gtid"
	if !p.ByGTID && q.Get("by") != "file" {
		return Position{}, fmt.Errorf("parse position: by: neither gtid nor file")
	}
	locatesFile := p.File != "" && (p.MariaDB || p.ServerUUID != "")
	if !p.ByGTID && !locatesFile {
		return Position{}, fmt.Errorf("parse position: a field is missing")
	}
	if _, err := p.GTIDSet(); err != nil {
		return Position{}, fmt.Errorf("parse position: gtids: %w", err)
	}
	if _, err := (Position{MariaDB: p.MariaDB, GTIDs: p.LastGTID}).GTIDSet(); err != nil {
		return Position{}, fmt.Errorf("parse position: last: %w", err)
	}
	return p, nil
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

// HasGTIDs reports whether the position tracks GTIDs. MariaDB's positions do so in file mode too.
func (p Position) HasGTIDs() bool { return p.MariaDB || p.ByGTID }

// UsesMySQLGTIDs reports whether the GTID set alone determines where reading resumes. File and Offset are then only informative.
func (p Position) UsesMySQLGTIDs() bool { return p.ByGTID && !p.MariaDB }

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

// AtOrAfter reports whether a is at or after b. Both must belong to the same history.
func AtOrAfter(a, b source.Position) bool {
	x, xerr := Parse(a)
	y, yerr := Parse(b)
	return xerr == nil && yerr == nil && x.XAFile == "" && x.covers(y)
}

// covers reports whether every transaction before q is also before p.
func (p Position) covers(q Position) bool {
	if !p.HasGTIDs() {
		return !p.Coordinates().Before(q.Coordinates())
	}
	all, err := p.GTIDSet()
	some, serr := q.GTIDSet()
	return err == nil && serr == nil && all.Contain(some)
}

// unionGTIDs returns the union of two MySQL GTID sets, or a if either is malformed.
func unionGTIDs(a, b string) string {
	set, err := mysql.ParseMysqlGTIDSet(a)
	if err != nil || set.Update(b) != nil {
		return a
	}
	return set.String()
}

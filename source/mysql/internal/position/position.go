package position

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
)

// Position is what a source.Position of this package says.
//
// Its text is "my1?" (MySQL) or "maria1?" (MariaDB) and query-escaped fields in
// a fixed order; the number is the version, and an unknown one is refused. Version 2
// is a place within a first snapshot: who would overlook its cursor would leave out
// the rest of the rows.
//
// MySQL has GTIDs with a server's uuid in them, or the uuid beside file and
// position. MariaDB's GTIDs name no server (unrelated ones share 0-1-n), so
// file and position stand beside them.
//
// Names and numbers come again after a server was reset or built anew. So the last
// transaction before the place is told with the time of its commit: before anything is
// read behind it, the server must show that very transaction. Where none stands before the place in its file,
// the file must be as old as it was.
type Position struct {
	MariaDB    bool
	ServerUUID string // MySQL, in file mode: of the server file and pos belong to
	GTIDs      string // canonical text; MySQL in file mode: not set
	ByGTID     bool   // GTIDs are the coordinates; else file and pos
	File       string // binary log …
	Offset     uint64 // … and the offset behind the last transaction

	LastGTID    string    // GTID of the last transaction; "" when it has none, or none was seen
	LastOffset  uint64    // offset of its first event in file; 0: not known
	LastCommit  time.Time // its commit, where it was committed first; zero: not known. MariaDB tells seconds, MySQL microseconds
	FileCreated uint32    // where no transaction of the file is told: when the file was begun, Unix time; 0: not known

	Galera Galera

	XAFile   string // where the oldest prepared XA transaction with rows of ours begins; "" when there is none,
	XAOffset uint64 // and where MySQL's GTIDs tell it

	Tables   string           // whose rows are delivered up to here, see namesOf; "" in a place that does not tell
	Renamed  string           // other names of those tables; see encodeAliases
	Snapshot *snapshot.Cursor // what is to be read before the log; nil: nothing
}

func (p Position) version() string {
	version := "1"
	if p.Snapshot != nil {
		version = "2"
	}
	if p.MariaDB {
		return "maria" + version
	}
	return "my" + version
}

func (p Position) Encode() source.Position {
	e := url.QueryEscape
	mode := "file"
	if p.ByGTID {
		mode = "gtid"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s?by=%s&file=%s&pos=%d", p.version(), mode, e(p.File), p.Offset)
	if p.ServerUUID != "" {
		b.WriteString("&uuid=" + e(p.ServerUUID))
	}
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
		fmt.Fprintf(&b, "&held=%s&heldpos=%d", e(p.XAFile), p.XAOffset)
	}
	b.WriteString(p.Galera.encode())
	if p.LastGTID != "" {
		b.WriteString("&last=" + e(p.LastGTID))
	}
	if p.GTIDs != "" {
		b.WriteString("&gtids=" + e(p.GTIDs))
	}
	if p.Tables != "" {
		b.WriteString("&tables=" + e(p.Tables))
	}
	if p.Renamed != "" {
		b.WriteString("&renamed=" + e(p.Renamed))
	}
	if p.Snapshot != nil {
		b.WriteString("&snapshot=" + e(p.Snapshot.Text()))
	}
	return source.Position(b.String())
}

// WithSnapshot is the same place with another cursor.
func (p Position) WithSnapshot(c *snapshot.Cursor) Position {
	p.Snapshot = c
	return p
}

func Parse(pos source.Position) (Position, error) {
	version, rest, ok := strings.Cut(string(pos), "?")
	p := Position{MariaDB: strings.HasPrefix(version, "maria")}
	q, err := url.ParseQuery(rest)
	if err != nil {
		return Position{}, fmt.Errorf("parse position: %w", err)
	}
	if strings.HasSuffix(version, "2") {
		if p.Snapshot, err = snapshot.ParseCursor(q.Get("snapshot")); err != nil {
			return Position{}, fmt.Errorf("parse position: %w", err)
		}
	}
	if !ok || version != p.version() {
		return Position{}, fmt.Errorf("parse position: %q is not a MySQL or MariaDB position of a known version", version)
	}
	p.File, p.ServerUUID, p.GTIDs, p.LastGTID, p.Tables = q.Get("file"), q.Get("uuid"), q.Get("gtids"), q.Get("last"), q.Get("tables")
	if p.Renamed = q.Get("renamed"); p.Renamed != EncodeAliases(p.Aliases()) {
		return Position{}, fmt.Errorf("parse position: renamed: malformed list %q", p.Renamed)
	}
	if p.Offset, err = strconv.ParseUint(q.Get("pos"), 10, 64); err != nil {
		return Position{}, fmt.Errorf("parse position: pos: %w", err)
	}
	if at := q.Get("at"); at != "" {
		us, err := strconv.ParseInt(at, 10, 64)
		if err != nil {
			return Position{}, fmt.Errorf("parse position: at: %w", err)
		}
		p.LastCommit = time.UnixMicro(us).UTC()
	}
	if from := q.Get("from"); from != "" {
		if p.LastOffset, err = strconv.ParseUint(from, 10, 64); err != nil {
			return Position{}, fmt.Errorf("parse position: from: %w", err)
		}
	}
	if born := q.Get("born"); born != "" {
		seconds, err := strconv.ParseUint(born, 10, 32)
		if err != nil {
			return Position{}, fmt.Errorf("parse position: born: %w", err)
		}
		p.FileCreated = uint32(seconds)
	}
	if p.XAFile = q.Get("held"); p.XAFile != "" {
		if p.XAOffset, err = strconv.ParseUint(q.Get("heldpos"), 10, 64); err != nil {
			return Position{}, fmt.Errorf("parse position: heldpos: %w", err)
		}
	}
	if p.Galera, err = parseGalera(q); err != nil {
		return Position{}, fmt.Errorf("parse position: %w", err)
	}
	switch q.Get("by") {
	case "gtid":
		p.ByGTID = true
	case "file":
	default:
		return Position{}, fmt.Errorf("parse position: by: neither gtid nor file")
	}
	if !p.ByGTID && (p.File == "" || (!p.MariaDB && p.ServerUUID == "")) {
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

// AtOrAfter compares two places of one history.
func AtOrAfter(a, b source.Position) bool {
	x, xerr := Parse(a)
	y, yerr := Parse(b)
	return xerr == nil && yerr == nil && x.XAFile == "" && x.covers(y)
}

// covers reports whether all that stands before q stands before p.
func (p Position) covers(q Position) bool {
	if !p.HasGTIDs() {
		return !p.Coordinates().Before(q.Coordinates())
	}
	all, err := p.GTIDSet()
	some, serr := q.GTIDSet()
	return err == nil && serr == nil && all.Contain(some)
}

// UnionGTIDs of two sets of MySQL that a server has given or taken.
func UnionGTIDs(a, b string) string {
	set, err := mysql.ParseMysqlGTIDSet(a)
	if err != nil || set.Update(b) != nil {
		return a
	}
	return set.String()
}

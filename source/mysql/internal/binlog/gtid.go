package binlog

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/google/uuid"
)

// GTID is what we read of a MySQL transaction's first event.
type GTID struct {
	UUID                 uuid.UUID
	Tag                  mysql.Tag
	Number               int64
	CommitMicros         uint64 // microseconds since 1970 on this server; 0: not told (before 8.0)
	OriginalCommitMicros uint64 // where it was committed first
}

func (g GTID) String() string { return string(g.Append(nil)) }

func (g GTID) Append(b []byte) []byte {
	for i, part := range [...][]byte{g.UUID[:4], g.UUID[4:6], g.UUID[6:8], g.UUID[8:10], g.UUID[10:]} {
		if i > 0 {
			b = append(b, '-')
		}
		b = hex.AppendEncode(b, part)
	}
	b = append(b, ':')
	if g.Tag != (mysql.Tag{}) {
		b = append(append(b, g.Tag.String()...), ':')
	}
	return strconv.AppendInt(b, g.Number, 10)
}

// ParseGTIDText reads one GTID as String gives it.
func ParseGTIDText(text string) (g GTID, err error) {
	parts := strings.Split(text, ":")
	if len(parts) == 3 {
		g.Tag, parts = mysql.NewTag(parts[1]), []string{parts[0], parts[2]}
	}
	if len(parts) != 2 {
		return g, fmt.Errorf("%q is no GTID", text)
	}
	if g.UUID, err = uuid.Parse(parts[0]); err == nil {
		g.Number, err = strconv.ParseInt(parts[1], 10, 64)
	}
	if err != nil {
		return g, fmt.Errorf("%q is no GTID: %w", text, err)
	}
	return g, nil
}

// ParseGTID reads a Gtid_event (libs/mysql/binlog/event/control_events.h). A
// bit above the commit time says that the original server's follows.
func ParseGTID(b []byte) (g GTID, err error) {
	c := Reader{Data: b}
	c.Skip(1)
	copy(g.UUID[:], c.Bytes(16))
	g.Number = int64(c.Uint(8))
	if c.Truncated {
		return g, ErrTruncated
	}
	const logicalClock = 2
	if c.Uint(1) == logicalClock {
		c.Skip(8 + 8)
		g.CommitMicros = c.Uint(7)
		const differs = 1 << 55
		if g.OriginalCommitMicros = g.CommitMicros; g.CommitMicros&differs != 0 {
			g.CommitMicros, g.OriginalCommitMicros = g.CommitMicros&^differs, c.Uint(7)
		}
		if c.Truncated { // a server that tells no time
			g.CommitMicros, g.OriginalCommitMicros = 0, 0
		}
	}
	return g, nil
}

// ParseTaggedGTID reads a Gtid_tagged_event: fields with their numbers in front, in the format of
// mysql::serialization ("PageLibsMysqlSerialization" in the server's source documentation).
func ParseTaggedGTID(b []byte) (g GTID, err error) {
	c := Reader{Data: b}
	version := c.varint()
	c.varint() // size
	needed := c.varint()
	if version != 1 && version != 0 || needed > 11 {
		return g, fmt.Errorf("decode a tagged GTID: version %d with field %d is not known", version, needed)
	}
	for len(c.Data) > 0 && !c.Truncated {
		switch field := c.varint(); field {
		case 0:
			c.varint() // flags
		case 1:
			for i := range g.UUID {
				g.UUID[i] = byte(c.varint())
			}
		case 2:
			g.Number = int64(c.varint() >> 1) // signed, never negative
		case 3:
			g.Tag = mysql.NewTag(string(c.Bytes(int(c.varint()))))
		case 4, 5:
			c.varint() // logical clock
		case 6:
			g.CommitMicros = c.varint()
			g.OriginalCommitMicros = g.CommitMicros
			if err := c.Err(); err != nil {
				return g, err
			}
			if c.varint() == 7 {
				g.OriginalCommitMicros = c.varint()
			}
			return g, nil
		default:
			return g, fmt.Errorf("decode a tagged GTID: field %d is not known", field)
		}
	}
	return g, ErrTruncated
}

// Flags of MariaDB's GTID event (Gtid_log_event in sql/log_event.h).
const (
	mariaStandalone = 1
	mariaPrepared   = 64 // of an XA transaction
)

func ParseMariaDBGTID(e Event) (g mysql.MariadbGTID, standalone, isXA bool, err error) {
	c := Reader{Data: e.Body}
	g = mysql.MariadbGTID{SequenceNumber: c.Uint(8), DomainID: uint32(c.Uint(4)), ServerID: e.ServerID}
	flags := c.Uint(1)
	return g, flags&mariaStandalone != 0, flags&mariaPrepared != 0, c.Err()
}

// ParseGTIDList reads the GTIDs at the start of a file. Within a domain, the most recent one is last.
func ParseGTIDList(e Event) (list []mysql.MariadbGTID, err error) {
	c := Reader{Data: e.Body}
	for range c.Uint(4) & (1<<28 - 1) {
		list = append(list, mysql.MariadbGTID{DomainID: uint32(c.Uint(4)), ServerID: uint32(c.Uint(4)), SequenceNumber: c.Uint(8)})
		if c.Truncated {
			return nil, ErrTruncated
		}
	}
	return list, nil
}

// ParseXID returns the number in an XID event.
func ParseXID(e Event) uint64 {
	c := Reader{Data: e.Body}
	return c.Uint(8)
}

// ParseXAPrepare reads an XA_prepare_event (libs/mysql/binlog/event/control_events.h). id is spelled as in the
// binlog's statements, in lower case.
func ParseXAPrepare(e Event) (id string, onePhase bool, err error) {
	c := Reader{Data: e.Body}
	onePhase = c.Uint(1) != 0
	format, global, branch := uint32(c.Uint(4)), int(c.Uint(4)), int(c.Uint(4))
	id = fmt.Sprintf("x'%x',x'%x',%d", c.Bytes(global), c.Bytes(branch), format)
	return id, onePhase, c.Err()
}

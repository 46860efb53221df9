package mysql

import (
	"encoding/hex"
	"fmt"
	"math/bits"
	"regexp"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/google/uuid"

	"github.com/outboxd/outboxd/fault"
)

// GTID is what we read of a MySQL transaction's first event.
type GTID struct {
	UUID                 uuid.UUID
	tag                  mysql.Tag
	number               int64
	CommitMicros         uint64 // microseconds since 1970 on this server; 0: not told (before 8.0)
	OriginalCommitMicros uint64 // where it was committed first
}

func (g GTID) String() string { return string(g.append(nil)) }

func (g GTID) append(b []byte) []byte {
	for i, part := range [...][]byte{g.UUID[:4], g.UUID[4:6], g.UUID[6:8], g.UUID[8:10], g.UUID[10:]} {
		if i > 0 {
			b = append(b, '-')
		}
		b = hex.AppendEncode(b, part)
	}
	b = append(b, ':')
	if g.tag != (mysql.Tag{}) {
		b = append(append(b, g.tag.String()...), ':')
	}
	return strconv.AppendInt(b, g.number, 10)
}

// ParseGTIDText reads one GTID as String gives it.
func ParseGTIDText(text string) (g GTID, err error) {
	parts := strings.Split(text, ":")
	if len(parts) == 3 {
		g.tag, parts = mysql.NewTag(parts[1]), []string{parts[0], parts[2]}
	}
	if len(parts) != 2 {
		return g, fmt.Errorf("%q is no GTID", text)
	}
	if g.UUID, err = uuid.Parse(parts[0]); err == nil {
		g.number, err = strconv.ParseInt(parts[1], 10, 64)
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
	g.number = int64(c.Uint(8))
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
			g.number = int64(c.varint() >> 1) // signed, never negative
		case 3:
			g.tag = mysql.NewTag(string(c.Bytes(int(c.varint()))))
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

// varint reads a number whose first byte tells by its trailing ones how many bytes follow.
func (c *Reader) varint() uint64 {
	first := byte(c.Uint(1))
	n := bits.TrailingZeros8(^first)
	rest := c.Uint(n)
	if n == 8 {
		return rest
	}
	return rest<<(7-n) | uint64(first>>(n+1))
}

// gtidModeError makes a fault of what the server says where its log has transactions of a kind that its gtid_mode has
// left behind; nil for all else. The error's number says only that the log can't be read.
func gtidModeError(err error) error {
	for _, left := range [...]struct{ says, mode, has string }{
		{"Cannot replicate anonymous transaction when @@GLOBAL.GTID_MODE = ON", "ON", "without"},
		{"Cannot replicate GTID-transaction when @@GLOBAL.GTID_MODE = OFF", "OFF", "with"},
	} {
		if strings.Contains(err.Error(), left.says) {
			return fault.Config(fault.CodeServerSetting, fmt.Sprintf("SET GLOBAL gtid_mode = %s_PERMISSIVE until outboxd has published an event that was committed since; then %[1]s again", left.mode), err,
				"the log has transactions %s GTIDs at the checkpoint's place, and the server does not send them while its gtid_mode is %s", left.has, left.mode)
		}
	}
	return nil
}

// Flags of MariaDB's GTID event (Gtid_log_event in sql/log_event.h).
const (
	mariaStandalone = 1
	mariaPrepared   = 64 // of an XA transaction
)

func ParseMariaDBGTID(e Event) (g mysql.MariadbGTID, standalone, isXA bool, err error) {
	c := Reader{Data: e.body}
	g = mysql.MariadbGTID{SequenceNumber: c.Uint(8), DomainID: uint32(c.Uint(4)), ServerID: e.ServerID}
	flags := c.Uint(1)
	return g, flags&mariaStandalone != 0, flags&mariaPrepared != 0, c.Err()
}

var (
	ownedUUID   = regexp.MustCompile(`[,\s]*([[:xdigit:]]{8}(?:-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12})`)
	ownerThread = regexp.MustCompile(`#\d+`)
)

// ownedGTIDs converts @@global.gtid_owned to a GTID set. MySQL appends "#thread" to each transaction number and
// prints the next UUID without a separator, so only the UUID's fixed length shows where the thread id ends.
func ownedGTIDs(owned string) string {
	separated := ownedUUID.ReplaceAllString(owned, ",$1")
	return strings.TrimPrefix(ownerThread.ReplaceAllString(separated, ""), ",")
}

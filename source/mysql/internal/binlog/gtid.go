package binlog

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/google/uuid"
)

// GTID is the content of a MySQL transaction's first event.
type GTID struct {
	UUID                 uuid.UUID
	Tag                  mysql.Tag
	Number               int64
	CommitMicros         uint64 // on this server, since the Unix epoch; 0 before MySQL 8.0
	OriginalCommitMicros uint64 // on the server that first committed it
}

func (g GTID) String() string { return string(g.Append(nil)) }

// Append appends the GTID's text to b.
func (g GTID) Append(b []byte) []byte {
	b = append(appendUUID(b, g.UUID[:]), ':')
	if g.Tag != (mysql.Tag{}) {
		b = append(append(b, g.Tag.String()...), ':')
	}
	return strconv.AppendInt(b, g.Number, 10)
}

// IsGTID reports whether events of this type start a transaction.
func IsGTID(eventType byte) bool {
	switch eventType {
	case EventGTID, EventAnonymousGTID, EventTaggedGTID, EventMariaGTID:
		return true
	}
	return false
}

// ParseGTIDText parses the result of GTID.String: uuid:number or uuid:tag:number.
func ParseGTIDText(text string) (g GTID, err error) {
	parts := strings.Split(text, ":")
	if len(parts) == 3 {
		g.Tag = mysql.NewTag(parts[1])
		parts = []string{parts[0], parts[2]}
	}
	if len(parts) != 2 {
		return g, fmt.Errorf("%q is not a GTID", text)
	}

	g.UUID, err = uuid.Parse(parts[0])
	if err != nil {
		return g, fmt.Errorf("%q is not a GTID: %w", text, err)
	}
	g.Number, err = strconv.ParseInt(parts[1], 10, 64)
	if err != nil {
		return g, fmt.Errorf("%q is not a GTID: %w", text, err)
	}
	return g, nil
}

// ParseGTID parses the body of a Gtid_event (libs/mysql/binlog/event/control_events.h). It begins with:
//
//	 1 byte   flags
//	16 bytes  server UUID
//	 8 bytes  transaction number
//	 1 byte   2, if the following fields are present
//	16 bytes  logical clock
//	 7 bytes  commit time
//	 7 bytes  original commit time, only if the top bit of the commit time is set
func ParseGTID(b []byte) (g GTID, err error) {
	const (
		logicalClock    = 2
		originalFollows = 1 << 55
	)
	r := Reader{Data: b}
	r.Skip(1)
	copy(g.UUID[:], r.Bytes(16))
	g.Number = int64(r.Uint(8))
	if r.Truncated {
		return g, ErrTruncated
	}
	if clockType := r.Uint(1); clockType != logicalClock {
		return g, nil
	}

	r.Skip(16)
	commit := r.Uint(7)
	original := commit
	if commit&originalFollows != 0 {
		commit &^= originalFollows
		original = r.Uint(7)
	}
	if !r.Truncated { // otherwise it is from an older server, which logs no commit time
		g.CommitMicros = commit
		g.OriginalCommitMicros = original
	}
	return g, nil
}

// Field numbers of a Gtid_tagged_event.
const (
	taggedFlags              = 0
	taggedUUID               = 1
	taggedNumber             = 2
	taggedTag                = 3
	taggedLastCommitted      = 4
	taggedSequenceNumber     = 5
	taggedCommitTime         = 6
	taggedOriginalCommitTime = 7  // omitted if it equals the commit time
	taggedLastKnown          = 11 // the fields up to this one can be ignored safely
)

// ParseTaggedGTID parses the body of a Gtid_tagged_event, which is in the mysql::serialization format
// ("PageLibsMysqlSerialization" in the server's source documentation). It has a version, its size and the number of
// the last field that a reader must know, and then each field after its number. All numbers are varints.
func ParseTaggedGTID(b []byte) (g GTID, err error) {
	r := Reader{Data: b}
	version := r.varint()
	r.varint() // size
	lastRequired := r.varint()
	if version > 1 || lastRequired > taggedLastKnown {
		return g, fmt.Errorf("decode a tagged GTID: unknown version %d or required field %d", version, lastRequired)
	}

	for r.more() {
		switch field := r.varint(); field {
		case taggedFlags, taggedLastCommitted, taggedSequenceNumber:
			r.varint()
		case taggedUUID:
			for i := range g.UUID {
				g.UUID[i] = byte(r.varint())
			}
		case taggedNumber:
			g.Number = int64(r.varint() >> 1) // the lowest bit is the sign, and the number is never negative
		case taggedTag:
			g.Tag = mysql.NewTag(string(r.Bytes(int(r.varint()))))
		case taggedCommitTime:
			g.CommitMicros = r.varint()
			g.OriginalCommitMicros = g.CommitMicros
			if err := r.Err(); err != nil {
				return g, err
			}
			if next := r.varint(); next == taggedOriginalCommitTime {
				g.OriginalCommitMicros = r.varint()
			}
			return g, nil // the other fields are not needed
		default:
			return g, fmt.Errorf("decode a tagged GTID: unknown field %d", field)
		}
	}
	return g, ErrTruncated
}

// Flags of MariaDB's GTID event (Gtid_log_event in sql/log_event.h).
const (
	mariaStandalone = 1  // one statement, without BEGIN and COMMIT
	mariaGrouped    = 2  // a commit ID follows
	mariaPrepared   = 64 // an XA prepare
)

// ParseMariaDBGTID parses MariaDB's GTID event. A standalone transaction is one statement without BEGIN and COMMIT.
// The body begins with:
//
//	8 bytes  sequence number
//	4 bytes  domain ID
//	1 byte   flags
//	8 bytes  commit ID, only with mariaGrouped
func ParseMariaDBGTID(e *Event) (g mysql.MariadbGTID, standalone, isXA bool, err error) {
	r := Reader{Data: e.Body}
	g = mysql.MariadbGTID{SequenceNumber: r.Uint(8), DomainID: uint32(r.Uint(4)), ServerID: e.ServerID}
	flags := r.Uint(1)
	return g, flags&mariaStandalone != 0, flags&mariaPrepared != 0, r.Err()
}

// IsIneffectiveAlter reports whether a MariaDB GTID event announces the start or the rollback of an ALTER TABLE.
// Under binlog_alter_two_phase these are logged with the same text as its commit, but change nothing.
func IsIneffectiveAlter(e *Event) bool {
	r := Reader{Data: e.Body}
	r.Skip(8 + 4) // sequence number and domain ID
	flags := r.Uint(1)
	if flags&mariaGrouped != 0 {
		r.Skip(8) // commit ID
	}
	if flags&mariaStandalone == 0 || len(r.Data) == 0 {
		return false
	}

	// An optional byte of extra flags follows.
	const startAlter, rollbackAlter = 2, 8
	extraFlags := r.Data[0]
	return extraFlags&(startAlter|rollbackAlter) != 0
}

// ParseGTIDList reads MariaDB's list of GTIDs at the start of a file. Within a domain, the most recent one is last.
func ParseGTIDList(e *Event) (list []mysql.MariadbGTID, err error) {
	r := Reader{Data: e.Body}
	count := r.Uint(4) & (1<<28 - 1) // the top four bits are flags
	for range count {
		list = append(list, mysql.MariadbGTID{
			DomainID:       uint32(r.Uint(4)),
			ServerID:       uint32(r.Uint(4)),
			SequenceNumber: r.Uint(8),
		})
		if r.Truncated {
			return nil, ErrTruncated
		}
	}
	return list, nil
}

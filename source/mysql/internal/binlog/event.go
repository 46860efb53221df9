package binlog

import (
	"fmt"
	"hash/crc32"
	"io"

	"github.com/outboxd/outboxd/internal/base/heaplimit"
)

// Event types (libs/mysql/binlog/event/binlog_event.h; MariaDB: sql/log_event.h).
const (
	EventStartV3            = 1
	EventQuery              = 2
	EventStop               = 3
	EventRotate             = 4
	EventIntvar             = 5
	EventLoad               = 6
	EventSlave              = 7
	EventCreateFile         = 8
	EventAppendBlock        = 9
	EventExecLoad           = 10
	EventDeleteFile         = 11
	EventNewLoad            = 12
	EventRand               = 13
	EventUserVar            = 14
	EventFormatDescription  = 15
	EventXID                = 16
	EventBeginLoadQuery     = 17
	EventExecuteLoadQuery   = 18
	EventTableMap           = 19
	EventWriteRowsV0        = 20
	EventUpdateRowsV0       = 21
	EventDeleteRowsV0       = 22
	EventWriteRowsV1        = 23
	EventUpdateRowsV1       = 24
	EventDeleteRowsV1       = 25
	EventIncident           = 26
	EventHeartbeat          = 27
	EventIgnorable          = 28
	EventRowsQuery          = 29
	EventWriteRows          = 30
	EventUpdateRows         = 31
	EventDeleteRows         = 32
	EventGTID               = 33
	EventAnonymousGTID      = 34
	EventPreviousGTIDs      = 35
	EventTransactionContext = 36
	EventViewChange         = 37
	EventXAPrepare          = 38
	EventPartialUpdateRows  = 39
	EventPayload            = 40
	EventHeartbeatV2        = 41
	EventTaggedGTID         = 42

	// MariaDB only.
	EventAnnotateRows         = 160
	EventBinlogCheckpoint     = 161
	EventMariaGTID            = 162
	EventMariaGTIDList        = 163
	EventStartEncryption      = 164
	EventQueryCompressed      = 165
	EventWriteRowsCompressed  = 166
	EventUpdateRowsCompressed = 167
	EventDeleteRowsCompressed = 168

	EventWriteRowsCompressedV2  = 169
	EventUpdateRowsCompressedV2 = 170
	EventDeleteRowsCompressedV2 = 171
	EventPartialRowData         = 172
)

// Sizes and flags of an event.
const (
	HeaderSize   = 19
	ChecksumSize = 4

	FlagArtificial = 0x20 // the server made the event up for this connection; it is not in the file
	FlagIgnorable  = 0x80 // a reader that does not know the event's type may skip it
)

// Event is a binlog event without its checksum. The stream passes it by pointer, because copying it costs more than
// parsing it.
type Event struct {
	Type      byte
	Flags     uint16
	Timestamp uint32 // Unix time of the statement
	ServerID  uint32
	Size      uint32 // in the file, including the checksum
	EndOffset uint32 // modulo 2^32; 0 if omitted
	Body      []byte
	Rest      io.Reader // for a compressed transaction that spans several packets, what follows Body; otherwise nil
}

// ParseHeader parses the first HeaderSize bytes of an event.
func ParseHeader(b []byte) (e Event) {
	e.parseHeader(b)
	return e
}

// parseHeader reads the fields of the header, which are little-endian and in this order.
func (e *Event) parseHeader(b []byte) {
	e.Timestamp = le.Uint32(b)
	e.Type = b[4]
	e.ServerID = le.Uint32(b[5:])
	e.Size = le.Uint32(b[9:])
	e.EndOffset = le.Uint32(b[13:])
	e.Flags = le.Uint16(b[17:])
}

// Parse parses a complete event: the header, the body and, if checksummed is set, a CRC-32 of both, which it verifies.
func (e *Event) Parse(b []byte, checksummed bool) error {
	if len(b) < HeaderSize {
		return ErrTruncated
	}
	e.parseHeader(b)
	if int(e.Size) != len(b) {
		return e.sizeError(len(b))
	}

	// Each case that returns nil keeps the whole body. Otherwise the checksum is removed from it below.
	e.Body = b[HeaderSize:]
	switch {
	case e.Type == EventRotate:
		// The rotate event that starts a dump precedes the format description, so it is not known yet whether events
		// have checksums. Assume that this event has one if its last four bytes are the CRC-32 of the rest.
		if !hasValidChecksum(b) {
			return nil
		}
	case e.Type == EventFormatDescription: // ParseChecksumFlag expects its whole body
		return nil
	case !checksummed:
		return nil
	case len(e.Body) < ChecksumSize:
		return ErrTruncated
	case !hasValidChecksum(b):
		return e.checksumError()
	}
	e.Body = e.Body[:len(e.Body)-ChecksumSize]
	return nil
}

// Verify checks an event that was streamed rather than buffered, given the number of bytes received and their CRC-32.
func (e *Event) Verify(received int, crc uint32, checksummed bool) error {
	switch {
	case int(e.Size) != received:
		return e.sizeError(received)
	case checksummed && crc != crcResidue:
		return e.checksumError()
	}
	return nil
}

// crcResidue is the CRC-32 of any data followed by its own CRC-32.
const crcResidue = 0x2144df1c

func (e *Event) sizeError(received int) error {
	err := fmt.Errorf("event of type %d: received %d bytes, but its header says %d", e.Type, received, e.Size)
	return corruptionError{err}
}

func (e *Event) checksumError() error {
	err := fmt.Errorf("event of type %d at %d has a wrong checksum: the binlog is damaged, or the position is inside an event", e.Type, e.EndOffset)
	return corruptionError{err}
}

func hasValidChecksum(b []byte) bool {
	n := len(b) - ChecksumSize
	return n >= HeaderSize && crc32.ChecksumIEEE(b[:n]) == le.Uint32(b[n:])
}

// ParseChecksumFlag reports whether a format description event announces checksums. Its body is:
//
//	 2 bytes  binlog version
//	50 bytes  server version
//	 4 bytes  creation time
//	 1 byte   header size
//	          a byte for each event type
//	 1 byte   checksum algorithm
//	 4 bytes  its own checksum
func ParseChecksumFlag(body []byte) (bool, error) {
	const (
		minSize        = 2 + 50 + 4 + 1 + 1 + ChecksumSize
		algorithmOff   = 0
		algorithmCRC32 = 1
	)
	if len(body) < minSize {
		return false, ErrTruncated
	}
	switch algorithm := body[len(body)-ChecksumSize-1]; algorithm {
	case algorithmOff:
		return false, nil
	case algorithmCRC32:
		return true, nil
	default:
		return false, decodeError{fmt.Errorf("checksum algorithm %d is unknown", algorithm)}
	}
}

// MaxPacketSize is the size of the largest protocol packet. A packet of this size continues in the next one.
const MaxPacketSize = 1<<24 - 1

// PrefixSize exceeds the length of everything that precedes the rows in a rows event.
const PrefixSize = 4 << 10

// CheckMemory fails if data of this size does not fit in memory twice: as received, and as decoded text.
func CheckMemory(size int64) error {
	if size < MaxPacketSize {
		return nil
	}
	return heaplimit.Check(2 * size)
}

// ParseRotate returns the coordinates that a rotate event points to. Its body is an 8-byte offset and a file name.
func ParseRotate(e *Event) (Coordinates, error) {
	if len(e.Body) < 8 {
		return Coordinates{}, ErrTruncated
	}
	return Coordinates{File: string(e.Body[8:]), Offset: le.Uint64(e.Body)}, nil
}

// ParseXID returns the number in an XID event, which commits a transaction.
func ParseXID(e *Event) uint64 {
	r := Reader{Data: e.Body}
	return r.Uint(8)
}

// ParseXAPrepare reads an XA_prepare_event (libs/mysql/binlog/event/control_events.h). id is spelled as in the
// binlog's statements, in lower case. The body is:
//
//	1 byte   not 0 for XA COMMIT … ONE PHASE
//	4 bytes  format ID
//	4 bytes  length of the global transaction ID
//	4 bytes  length of the branch qualifier
//	         those two strings
func ParseXAPrepare(e *Event) (id string, onePhase bool, err error) {
	r := Reader{Data: e.Body}
	onePhase = r.Uint(1) != 0
	format := uint32(r.Uint(4))
	globalLength := int(r.Uint(4))
	branchLength := int(r.Uint(4))
	id = fmt.Sprintf("x'%x',x'%x',%d", r.Bytes(globalLength), r.Bytes(branchLength), format)
	return id, onePhase, r.Err()
}

package binlog

import (
	"fmt"
	"strconv"
	"strings"
)

// Coordinates is a place in the log of one server.
type Coordinates struct {
	File   string
	Offset uint64
}

func (p Coordinates) String() string { return fmt.Sprintf("%s:%d", p.File, p.Offset) }

// Before compares places by the number at the end of the file's name.
func (p Coordinates) Before(o Coordinates) bool {
	switch {
	case p.File == o.File:
		return p.Offset < o.Offset
	case len(p.File) != len(o.File):
		return len(p.File) < len(o.File)
	}
	return p.File < o.File
}

// NextOffset is the place behind an event that comes when the log is read up to pos.
func NextOffset(pos uint64, e Event) uint64 {
	switch e.Type {
	case EventRotate, EventFormatDescription, EventPreviousGTIDs, EventMariaGTIDList, EventBinlogCheckpoint, EventStartEncryption,
		EventHeartbeat, EventHeartbeatV2, EventStop:
		return pos
	}
	if e.Flags&FlagArtificial != 0 {
		return pos
	}
	if e.EndOffset == 0 {
		return pos + uint64(e.Size)
	}
	end := pos&^0xffffffff | uint64(e.EndOffset)
	if end < pos {
		end += 1 << 32
	}
	return end
}

// NextFile names the file that follows: the server counts them.
func NextFile(file string) string {
	i := strings.LastIndexByte(file, '.') + 1
	n, _ := strconv.Atoi(file[i:])
	return fmt.Sprintf("%s%0*d", file[:i], len(file)-i, n+1)
}

// FirstOffset is the offset of the first event in a file, after the magic number.
const FirstOffset = 4

// FileStart returns the coordinates of a file's first event.
func FileStart(file string) Coordinates { return Coordinates{file, FirstOffset} }

package admin

import (
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// Coordinates returns the file, offset and GTIDs from which another reader can take over at pos.
func Coordinates(pos source.Position) (file string, offset uint64, gtids string, err error) {
	if err := pos.Unfinished(); err != nil {
		return "", 0, "", err
	}
	at, err := position.Parse(pos)
	if err != nil {
		return "", 0, "", err
	}

	switch {
	case at.Snapshot != nil:
		err = fault.Config(fault.CodeStartChoice, "Wait for the snapshot to finish.", nil,
			"the initial snapshot is in progress")
	case at.NeedsXAPrepare():
		const fix = "Run XA COMMIT or XA ROLLBACK for it (XA RECOVER lists it), let outboxd run briefly, and try again."
		err = fault.Config(fault.CodeWrongState, fix, nil,
			"the XA transaction prepared at %s:%d has unpublished outbox rows, which another reader would skip",
			at.XAFile, at.XAOffset)
	case at.File == "":
		const fix = "Resume the previous reader from its own position: nothing has been read since that was imported."
		err = fault.Config(fault.CodeWrongState, fix, nil, "the position has no file and offset yet")
	}
	return at.File, at.Offset, at.GTIDs, err
}

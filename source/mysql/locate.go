package mysql

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/snapshot"
	"github.com/outboxd/outboxd/source"
)

// oldest is the word for the oldest place that the server's log still has.
const oldest = "oldest"

// Locate gives the position that text names: as `checkpoint show` prints it, a set of
// GTIDs (MySQL), FILE:OFFSET (MySQL without GTIDs, MariaDB), or oldest. It is judged as Open
// would judge it, and no more than that is read. The lease must be held.
func (s *Source) Locate(ctx context.Context, text string, held source.Position) (source.Position, error) {
	if _, joining := snapshot.PairOf(source.Position(text)); joining {
		return source.Position(text), s.Judge(ctx, source.Position(text))
	}
	if _, joining := snapshot.PairOf(held); joining {
		return "", errJoining
	}
	q, err := s.Connect(ctx)
	if err != nil {
		return "", err
	}
	defer q.Disconnect()
	if s.server, err = s.ask(ctx, q); err != nil {
		return "", err
	}
	at, err := s.Resolve(ctx, q, strings.TrimSpace(text))
	if errors.Is(err, ErrUnrecognized) {
		return "", fault.Config(fault.CodeConfig, "give it as `outboxd checkpoint show` prints it, as a set of GTIDs (MySQL with GTIDs), as FILE:OFFSET (MySQL without GTIDs, MariaDB), or as oldest", err, "%q names no place", text)
	}
	if err != nil {
		return "", err
	}
	if now, err := Parse(held); err == nil && now.snapshot != nil && at.snapshot == nil {
		return "", fault.Config(fault.CodeStartChoice, "let the snapshot end first; or, to leave out its rest, run `outboxd checkpoint delete` before", nil,
			"a first snapshot is under way, and that place is without it")
	}
	if _, err := s.Validate(ctx, q, at); err != nil {
		return "", err
	}
	return at.Encode(), nil
}

// errJoining refuses one place for tables that stand at two.
var errJoining = fault.Config(fault.CodeStartChoice, "let that end first; or take the new tables out of OUTBOXD_TABLES, and start it once", nil,
	"new tables are being taken in, and that place is without what is left of them")

var ErrUnrecognized = errors.New("no place is told in this form")

func (s *Source) Resolve(ctx context.Context, q *Session, text string) (Position, error) {
	if source.Position(text).Kind() != "" {
		at, err := Parse(source.Position(text))
		if err != nil {
			err = errors.Join(ErrUnrecognized, err)
		}
		return at, err
	}
	at, err := s.Template(q)
	if err != nil {
		return at, err
	}
	if text == oldest {
		logs, err := s.BinlogFiles(ctx, q)
		if err != nil {
			return at, err
		}
		at.File, at.Offset = logs[0].name, 4
		if at.ByGTID && !at.MariaDB {
			at.GTIDs, err = q.QueryValue(ctx, "SELECT @@global.gtid_purged")
			at.GTIDs = stripNewlines(at.GTIDs)
			return at, err
		}
		return s.withGTIDs(ctx, q, at)
	}
	if at.ByGTID && !at.MariaDB {
		at.GTIDs = text
		set, err := at.GTIDSet()
		if err != nil || set.IsEmpty() {
			return at, errors.Join(ErrUnrecognized, err)
		}
		at.GTIDs = set.String()
		return at, nil
	}
	i := strings.LastIndexByte(text, ':')
	if i < 1 {
		return at, ErrUnrecognized
	}
	at.File = text[:i]
	if at.Offset, err = strconv.ParseUint(text[i+1:], 10, 64); err != nil || at.Offset < 4 {
		return at, errors.Join(ErrUnrecognized, err)
	}
	return s.withGTIDs(ctx, q, at)
}

// withGTIDs completes a place in a file: MariaDB tells the GTIDs there.
func (s *Source) withGTIDs(ctx context.Context, q *Session, at Position) (Position, error) {
	if !at.MariaDB {
		return at, nil
	}
	text, err := s.GTIDsAt(ctx, q, at)
	if errors.Is(err, ErrInvalidOffset) {
		return at, fault.Config(fault.CodeConfig, "give the end of a transaction, as SHOW BINLOG EVENTS tells it", nil, "the server has no transaction that ends at %s:%d", at.File, at.Offset)
	}
	if err != nil {
		return at, err
	}
	at.GTIDs = stripNewlines(text)
	set, err := at.GTIDSet()
	if err != nil {
		return at, fmt.Errorf("read the server's GTIDs: %w", err)
	}
	at.GTIDs = set.String()
	return at, nil
}

// Coordinates are what every other reader of the log takes for a place: file and offset, and the set of
// GTIDs where there is one. A place that needs more than them is refused.
func Coordinates(pos source.Position) (file string, offset uint64, gtids string, err error) {
	p, err := Parse(pos)
	switch {
	case err != nil:
		return "", 0, "", err
	case p.snapshot != nil:
		err = fault.Config(fault.CodeStartChoice, "let the snapshot end first", nil, "a first snapshot is under way")
	case p.XAFile != "":
		err = fault.Config(fault.CodeWrongState, "end it with XA COMMIT or XA ROLLBACK (XA RECOVER lists it), let outboxd run for a moment, and try again", nil,
			"the rows of an XA transaction that is prepared since %s:%d are still to come, and no other reader would go back for them", p.XAFile, p.XAOffset)
	case p.File == "":
		err = fault.Config(fault.CodeWrongState, "let the reader before go on from its own place: nothing was read since that was taken over", nil, "the place has no file and offset yet")
	}
	return p.File, p.Offset, p.GTIDs, err
}

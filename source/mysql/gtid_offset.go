package mysql

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/go-mysql-org/go-mysql/mysql"
)

var ErrInvalidOffset = errors.New("the server has no such place in its log")

// GTIDsAt returns MariaDB's GTID position at a binlog offset.
func (s *Source) GTIDsAt(ctx context.Context, q *Session, p Position) (string, error) {
	r, err := q.Query(ctx, "SELECT BINLOG_GTID_POS(?, ?)", p.File, strconv.FormatUint(p.Offset, 10))
	if err != nil {
		return "", fmt.Errorf("ask for the GTIDs at %s:%d: %w", p.File, p.Offset, err)
	}
	// NULL means a bad offset, or an earlier event larger than max_allowed_packet. A dump has no such limit.
	if null, _ := r.IsNull(0, 0); null {
		return s.scanGTIDs(ctx, Coordinates__b{p.File, p.Offset})
	}
	return r.GetString(0, 0)
}

// scanGTIDs computes the GTID position at target by reading its file from the start.
func (s *Source) scanGTIDs(ctx context.Context, target Coordinates__b) (string, error) {
	set := mysql.MariadbGTIDSet{Sets: map[uint32]*mysql.MariadbGTID{}}
	found := false
	reached, err := s.ScanRange(ctx, Coordinates__b{target.File, 4}, target, func(e Event, _ Coordinates__b) error {
		switch e.Type {
		case EventMariaGTIDList:
			list, err := ParseGTIDList(e)
			for _, g := range list {
				set.Sets[g.DomainID] = &g
			}
			return err
		case EventMariaGTID:
			g, _, _, err := ParseMariaDBGTID(e)
			set.Sets[g.DomainID] = &g
			return err
		}
		if found = uint64(e.EndOffset) == target.Offset; found { // the scan's own offset ignores binlog checkpoint events
			return ErrStopScan
		}
		return nil
	}, EventMariaGTIDList, EventMariaGTID, EventBinlogCheckpoint)
	switch {
	case err != nil && ErrorCode(err) != mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG:
		return "", err
	case !found && reached != target:
		return "", ErrInvalidOffset
	}
	return set.String(), nil
}

// ParseGTIDList reads the GTIDs at the start of a file. Within a domain, the most recent one is last.
func ParseGTIDList(e Event) (list []mysql.MariadbGTID, err error) {
	c := Reader{Data: e.body}
	for range c.Uint(4) & (1<<28 - 1) {
		list = append(list, mysql.MariadbGTID{DomainID: uint32(c.Uint(4)), ServerID: uint32(c.Uint(4)), SequenceNumber: c.Uint(8)})
		if c.Truncated {
			return nil, ErrTruncated
		}
	}
	return list, nil
}

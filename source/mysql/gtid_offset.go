package mysql

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/go-mysql-org/go-mysql/mysql"
)

var errNoSuchPlace = errors.New("the server has no such place in its log")

// gtidsAt returns MariaDB's GTID position at a binlog offset.
func (s *Source) gtidsAt(ctx context.Context, q *session, p place) (string, error) {
	r, err := q.query(ctx, "SELECT BINLOG_GTID_POS(?, ?)", p.file, strconv.FormatUint(p.pos, 10))
	if err != nil {
		return "", fmt.Errorf("ask for the GTIDs at %s:%d: %w", p.file, p.pos, err)
	}
	// NULL means a bad offset, or an earlier event larger than max_allowed_packet. A dump has no such limit.
	if null, _ := r.IsNull(0, 0); null {
		return s.scanGTIDs(ctx, logPlace{p.file, p.pos})
	}
	return r.GetString(0, 0)
}

// scanGTIDs computes the GTID position at target by reading its file from the start.
func (s *Source) scanGTIDs(ctx context.Context, target logPlace) (string, error) {
	set := mysql.MariadbGTIDSet{Sets: map[uint32]*mysql.MariadbGTID{}}
	found := false
	reached, err := s.scanTo(ctx, logPlace{target.file, 4}, target, func(e event, _ logPlace) error {
		switch e.kind {
		case eventMariaGTIDList:
			list, err := parseGTIDList(e)
			for _, g := range list {
				set.Sets[g.DomainID] = &g
			}
			return err
		case eventMariaGTID:
			g, _, _, err := parseMariaGTID(e)
			set.Sets[g.DomainID] = &g
			return err
		}
		if found = uint64(e.end) == target.pos; found { // the scan's own offset ignores binlog checkpoint events
			return errSeen
		}
		return nil
	}, eventMariaGTIDList, eventMariaGTID, eventBinlogCheckpoint)
	switch {
	case err != nil && errorCode(err) != mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG:
		return "", err
	case !found && reached != target:
		return "", errNoSuchPlace
	}
	return set.String(), nil
}

// parseGTIDList reads the GTIDs at the start of a file. Within a domain, the most recent one is last.
func parseGTIDList(e event) (list []mysql.MariadbGTID, err error) {
	c := cutter{b: e.body}
	for range c.fixed(4) & (1<<28 - 1) {
		list = append(list, mysql.MariadbGTID{DomainID: uint32(c.fixed(4)), ServerID: uint32(c.fixed(4)), SequenceNumber: c.fixed(8)})
		if c.short {
			return nil, errShort
		}
	}
	return list, nil
}

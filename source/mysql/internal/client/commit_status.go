package client

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
)

// CommitStatus describes the progress of MariaDB's group commit.
type CommitStatus struct {
	At            binlog.Coordinates // Binlog_snapshot_file and Binlog_snapshot_position
	Groups        uint64             // Binlog_group_commits
	AwaitsReplica bool               // a commit is waiting for a semi-synchronous replica
}

// CommitStatus queries MariaDB's status. It needs no privilege. If the server does not report the number of sessions
// that wait for a replica, AwaitsReplica is true.
func (q *Session) CommitStatus(ctx context.Context) (CommitStatus, error) {
	values, err := q.Show(ctx, "SHOW STATUS WHERE Variable_name IN ('Binlog_snapshot_file', 'Binlog_snapshot_position', 'Binlog_group_commits', 'Rpl_semi_sync_master_wait_sessions')")
	if err != nil {
		return CommitStatus{}, fmt.Errorf("query the commit position: %w", err)
	}

	offset, offsetErr := strconv.ParseUint(values["binlog_snapshot_position"], 10, 64)
	groups, groupsErr := strconv.ParseUint(values["binlog_group_commits"], 10, 64)
	at := binlog.Coordinates{File: values["binlog_snapshot_file"], Offset: offset}
	hasNumbers := offsetErr == nil && groupsErr == nil
	if !hasNumbers || at.File == "" {
		return CommitStatus{}, errors.New("query the commit position: the server reports no Binlog_snapshot_position")
	}
	return CommitStatus{At: at, Groups: groups, AwaitsReplica: values["rpl_semi_sync_master_wait_sessions"] != "0"}, nil
}

// PreparedXA returns the IDs of the prepared XA transactions, spelled as by binlog.ParseXAPrepare.
// MariaDB requires no privilege for it.
func (q *Session) PreparedXA(ctx context.Context) ([]string, error) {
	r, err := q.Query(ctx, "XA RECOVER")
	if err != nil {
		return nil, fmt.Errorf("list the prepared XA transactions: %w", err)
	}
	ids := make([]string, r.RowNumber())
	for i := range ids {
		// The columns are formatID, gtrid_length, bqual_length and data, which is gtrid followed by bqual.
		format := uint32(r.Int(i, 0))
		gtridLength := int(r.Int(i, 1))
		data := r.Text(i, 3)
		if gtridLength < 0 || gtridLength > len(data) {
			return nil, errors.New("list the prepared XA transactions: the server returned a truncated ID")
		}
		ids[i] = fmt.Sprintf("x'%x',x'%x',%d", data[:gtridLength], data[gtridLength:], format)
	}
	return ids, nil
}

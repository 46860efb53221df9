package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// BinlogStatus describes the end of the server's binlog.
type BinlogStatus struct {
	binlog.Coordinates
	GTIDs          string
	doDB, ignoreDB string // binlog_do_db and binlog_ignore_db
}

// BinlogStatus returns the current end of the binlog.
func (q *Session) BinlogStatus(ctx context.Context) (BinlogStatus, error) {
	status, err := q.showBinlogStatus(ctx)
	if err != nil {
		return BinlogStatus{}, fmt.Errorf("query the binlog status: %w", err)
	}
	variable := "@@global.gtid_executed"
	if q.client.Server.MariaDB {
		variable = "@@global.gtid_binlog_pos"
	}
	status.GTIDs, err = q.QueryGTIDs(ctx, variable)
	if err != nil {
		return BinlogStatus{}, fmt.Errorf("query the server's GTIDs: %w", err)
	}
	return status, nil
}

// BinlogEnd is BinlogStatus for a caller that needs no GTIDs.
func (q *Session) BinlogEnd(ctx context.Context) (binlog.Coordinates, error) {
	status, err := q.showBinlogStatus(ctx)
	if err != nil {
		return binlog.Coordinates{}, fmt.Errorf("query the binlog status: %w", err)
	}
	return status.Coordinates, nil
}

// showBinlogStatus returns the status without its GTIDs.
func (q *Session) showBinlogStatus(ctx context.Context) (BinlogStatus, error) {
	// MySQL 8.4 has renamed the statement. The greeting only says which name to try first.
	likely, other := "SHOW BINARY LOG STATUS", "SHOW MASTER STATUS"
	if q.greetsAsMariaDB() || strings.HasPrefix(q.GetServerVersion(), "8.0.") {
		likely, other = other, likely
	}
	r, err := q.Query(ctx, likely)
	if ErrorCode(err) == mysql.ER_PARSE_ERROR {
		r, err = q.Query(ctx, other)
	}
	if err != nil {
		return BinlogStatus{}, err
	}
	if r.RowNumber() == 0 {
		return BinlogStatus{}, errors.New("the server returned no row")
	}

	// The columns are File, Position, Binlog_Do_DB and Binlog_Ignore_DB.
	offset, err := r.GetUint(0, 1)
	if err != nil {
		return BinlogStatus{}, err
	}
	return BinlogStatus{
		Coordinates: binlog.Coordinates{File: r.Text(0, 0), Offset: offset},
		doDB:        r.Text(0, 2),
		ignoreDB:    r.Text(0, 3),
	}, nil
}

// logs reports whether a database passes the binlog filters.
func (s BinlogStatus) logs(database string) bool {
	return (s.doDB == "" || listsDatabase(s.doDB, database)) && !listsDatabase(s.ignoreDB, database)
}

// listsDatabase reports whether a comma-separated list names a database, ignoring case.
func listsDatabase(list, database string) bool {
	return slices.ContainsFunc(strings.Split(list, ","), func(entry string) bool {
		return entry != "" && strings.EqualFold(strings.TrimSpace(entry), database)
	})
}

// CheckReplication verifies the replication privileges by using them, and that the binlog includes the tables.
func (c *Client) CheckReplication(ctx context.Context, tables []sqltext.TableName) error {
	q, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	statusErr := q.RequireLogged(ctx, tables...)
	err = q.register(c.serverID)
	if fault.Is(err, fault.CodeGrantMissing) && fault.Is(statusErr, fault.CodeGrantMissing) {
		return q.Server().privilegeError(err, replicaPrivilege, q.Server().monitorPrivilege())
	}
	return cmp.Or(err, statusErr)
}

// RequireLogged returns a fault if the server's binlog filters exclude one of the tables.
func (q *Session) RequireLogged(ctx context.Context, tables ...sqltext.TableName) error {
	status, err := q.showBinlogStatus(ctx)
	if err != nil {
		return q.Server().privilegeError(fmt.Errorf("query the binlog status: %w", err), q.Server().monitorPrivilege())
	}
	for _, t := range tables {
		if !status.logs(t.Schema) {
			return fault.New(fault.CodeServerSetting, fault.ExitConfig, nil,
				fmt.Sprintf("the server does not log the database of %s (binlog_do_db %q, binlog_ignore_db %q)", t, status.doDB, status.ignoreDB),
				fault.Do("In the server's configuration, add the database to binlog_do_db or remove it from binlog_ignore_db, and restart the server."),
				fault.Run("If outboxd has published this table before, then run this command, which publishes the rows that were not logged:", "outboxd recover"))
		}
	}
	return nil
}

// BinlogFile is one of the server's binlog files.
type BinlogFile struct {
	Name string
	Size uint64
}

// BinlogFiles lists the server's binlog files, oldest first. There is always at least one.
func (q *Session) BinlogFiles(ctx context.Context) ([]BinlogFile, error) {
	r, err := q.Query(ctx, "SHOW BINARY LOGS")
	if err != nil {
		err = fmt.Errorf("list the binlog files: %w", err)
		return nil, q.Server().privilegeError(err, q.Server().monitorPrivilege())
	}
	files := make([]BinlogFile, r.RowNumber())
	for i := range files {
		files[i] = BinlogFile{Name: r.Text(i, 0), Size: uint64(r.Int(i, 1))}
	}
	if len(files) == 0 {
		return nil, errors.New("list the binlog files: the server returned none")
	}
	return files, nil
}

// QueryGTIDs returns a variable that holds GTIDs, without the line breaks that the server inserts.
func (q *Session) QueryGTIDs(ctx context.Context, variable string) (string, error) {
	gtids, err := q.QueryValue(ctx, "SELECT "+variable)
	return strings.ReplaceAll(gtids, "\n", ""), err
}

// gtidWaitTimeout exceeds the 10 s that a semi-synchronous commit waits for a replica by default.
const gtidWaitTimeout = 15 * time.Second

// WaitForGTIDs gives the server time to execute gtids. A commit that awaits a replica's acknowledgement (AFTER_SYNC)
// has been sent to outboxd but does not count as executed, and a promoted replica may still be applying its relay
// log. The outcome is ignored, because the caller validates against whatever the server has afterwards.
//
// executed describes how much of gtids the server has. A wait that has timed out is repeated only if that has changed,
// because one command validates a position several times.
func (q *Session) WaitForGTIDs(ctx context.Context, gtids, executed string) {
	wait := gtidWait{server: q.client.Server.Identity, gtids: gtids, executed: executed}
	if last := q.client.futileWait.Load(); last != nil && *last == wait {
		return
	}
	q.client.log.Info("waiting for the server to execute the checkpoint's transactions", zap.Duration("at_most", gtidWaitTimeout))

	function := "WAIT_FOR_EXECUTED_GTID_SET"
	if q.client.Server.MariaDB {
		function = "MASTER_GTID_WAIT"
	}
	statement := fmt.Sprintf("SELECT %s(?, %d)", function, int(gtidWaitTimeout.Seconds()))
	deadline := time.Now().Add(gtidWaitTimeout)
	for time.Now().Before(deadline) {
		// After a KILL QUERY the wait is repeated. Otherwise the caller would conclude that the server has diverged.
		if _, err := q.Query(ctx, statement, gtids); ErrorCode(err) != mysql.ER_QUERY_INTERRUPTED {
			if err == nil {
				q.client.futileWait.Store(&wait) // after a success, the server no longer lacks them
			}
			return
		}
	}
}

// gtidWait has the circumstances of a call of WaitForGTIDs.
type gtidWait struct{ server, gtids, executed string }

// ErrInvalidOffset means that no event ends at the given coordinates.
var ErrInvalidOffset = errors.New("the server's binlog has no such offset")

// GTIDsAt returns MariaDB's GTID position at the given coordinates.
func (q *Session) GTIDsAt(ctx context.Context, at binlog.Coordinates) (string, error) {
	r, err := q.Query(ctx, "SELECT BINLOG_GTID_POS(?, ?)", at.File, strconv.FormatUint(at.Offset, 10))
	if err != nil {
		return "", fmt.Errorf("query the GTIDs at %s: %w", at, err)
	}
	// NULL means a bad offset, or an earlier event larger than max_allowed_packet. Reading the file as a replica does
	// has no such limit, so it tells the two apart.
	if null, _ := r.IsNull(0, 0); null {
		return q.client.scanGTIDs(ctx, at)
	}
	return strings.ReplaceAll(r.Text(0, 0), "\n", ""), nil
}

// scanGTIDs computes the GTID position at target by reading its file from the start. The file begins with a list of
// the earlier GTIDs, and each transaction then replaces the GTID of its domain.
func (c *Client) scanGTIDs(ctx context.Context, target binlog.Coordinates) (string, error) {
	set := mysql.MariadbGTIDSet{Sets: map[uint32]*mysql.MariadbGTID{}}
	checkpointEndsAtTarget := false
	handle := func(e binlog.Event, _ binlog.Coordinates) error {
		switch e.Type {
		case binlog.EventMariaGTIDList:
			list, err := binlog.ParseGTIDList(&e)
			for _, gtid := range list {
				set.Sets[gtid.DomainID] = &gtid
			}
			return err
		case binlog.EventMariaGTID:
			gtid, _, _, err := binlog.ParseMariaDBGTID(&e)
			set.Sets[gtid.DomainID] = &gtid
			return err
		}
		// What remains is a binlog checkpoint event. It may end at target, but it does not advance the offset that
		// scanRange returns, so its end is compared here.
		checkpointEndsAtTarget = uint64(e.EndOffset) == target.Offset
		if checkpointEndsAtTarget {
			return ErrStopScan
		}
		return nil
	}

	reached, err := c.scanRange(ctx, binlog.FileStart(target.File), target, handle,
		binlog.EventMariaGTIDList, binlog.EventMariaGTID, binlog.EventBinlogCheckpoint)
	// If the server cannot read on in its binlog, all that matters is whether the scan got as far as target.
	if err != nil && ErrorCode(err) != mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG {
		return "", err
	}
	if reached != target && !checkpointEndsAtTarget {
		return "", ErrInvalidOffset
	}
	return set.String(), nil
}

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
	if offsetErr != nil || groupsErr != nil || at.File == "" {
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

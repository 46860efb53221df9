package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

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
func (q *Session) BinlogStatus(ctx context.Context) (status BinlogStatus, err error) {
	r, err := q.Query(ctx, "SHOW BINARY LOG STATUS")
	if ErrorCode(err) == mysql.ER_PARSE_ERROR { // MariaDB, and MySQL before 8.4
		r, err = q.Query(ctx, "SHOW MASTER STATUS")
	}
	if err == nil && r.RowNumber() == 0 {
		err = errors.New("the server returned no row")
	}
	if err == nil {
		status.Offset, err = r.GetUint(0, 1)
	}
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
	status.File, status.doDB, status.ignoreDB = r.Text(0, 0), r.Text(0, 2), r.Text(0, 3)
	return status, nil
}

// QueryGTIDs returns a variable that holds GTIDs, without the line breaks that the server inserts.
func (q *Session) QueryGTIDs(ctx context.Context, variable string) (string, error) {
	gtids, err := q.QueryValue(ctx, "SELECT "+variable)
	return strings.ReplaceAll(gtids, "\n", ""), err
}

// logs reports whether a database passes the binlog filters.
func (s BinlogStatus) logs(database string) bool {
	lists := func(list string) bool {
		return slices.ContainsFunc(strings.Split(list, ","), func(d string) bool { return d != "" && strings.EqualFold(strings.TrimSpace(d), database) })
	}
	return (s.doDB == "" || lists(s.doDB)) && !lists(s.ignoreDB)
}

// CheckReplication verifies the replication privileges by using them, and that the binlog includes the tables.
func (c *Client) CheckReplication(ctx context.Context, tables []sqltext.TableName) error {
	q, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	if err := q.register(c.serverID); err != nil {
		return err
	}
	return q.RequireLogged(ctx, tables...)
}

// RequireLogged returns a fault if the server's binlog filters exclude one of the tables.
func (q *Session) RequireLogged(ctx context.Context, tables ...sqltext.TableName) error {
	status, err := q.BinlogStatus(ctx)
	if err != nil {
		return q.Server().privilegeError(err, q.Server().monitorPrivilege())
	}
	for _, t := range tables {
		if !status.logs(t.Schema) {
			return fault.Config(fault.CodeServerSetting, "in the server's configuration, add the database to binlog_do_db or remove it from binlog_ignore_db", nil,
				"the server does not log the database of %s (binlog_do_db %q, binlog_ignore_db %q)", t, status.doDB, status.ignoreDB)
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
		return nil, q.client.Server.privilegeError(fmt.Errorf("list the binlog files: %w", err), q.client.Server.monitorPrivilege())
	}
	files := make([]BinlogFile, r.RowNumber())
	for i := range files {
		files[i] = BinlogFile{r.Text(i, 0), uint64(r.Int(i, 1))}
	}
	if len(files) == 0 {
		return nil, errors.New("list the binlog files: the server returned none")
	}
	return files, nil
}

// gtidWaitTimeout exceeds the 10 s that a semi-synchronous commit waits for a replica by default.
const gtidWaitTimeout = 15 * time.Second

// WaitForGTIDs gives the server time to execute gtids. A commit that awaits a replica's acknowledgement (AFTER_SYNC)
// has been sent to outboxd but does not count as executed, and a promoted replica may still be applying its relay
// log. The outcome is ignored, because the caller validates against whatever the server has afterwards.
func (q *Session) WaitForGTIDs(ctx context.Context, gtids string) {
	function := "WAIT_FOR_EXECUTED_GTID_SET"
	if q.client.Server.MariaDB {
		function = "MASTER_GTID_WAIT"
	}
	statement := fmt.Sprintf("SELECT %s(?, %d)", function, int(gtidWaitTimeout.Seconds()))
	for deadline := time.Now().Add(gtidWaitTimeout); time.Now().Before(deadline); {
		if _, err := q.Query(ctx, statement, gtids); ErrorCode(err) != mysql.ER_QUERY_INTERRUPTED { // KILL QUERY must not look like divergence
			return
		}
	}
}

// ErrInvalidOffset means that no event ends at the given coordinates.
var ErrInvalidOffset = errors.New("the server's binlog has no such offset")

// GTIDsAt returns MariaDB's GTID position at the given coordinates.
func (q *Session) GTIDsAt(ctx context.Context, at binlog.Coordinates) (string, error) {
	r, err := q.Query(ctx, "SELECT BINLOG_GTID_POS(?, ?)", at.File, strconv.FormatUint(at.Offset, 10))
	if err != nil {
		return "", fmt.Errorf("query the GTIDs at %s: %w", at, err)
	}
	// NULL means a bad offset, or an earlier event larger than max_allowed_packet. A dump has no such limit.
	if null, _ := r.IsNull(0, 0); null {
		return q.client.scanGTIDs(ctx, at)
	}
	return strings.ReplaceAll(r.Text(0, 0), "\n", ""), nil
}

// scanGTIDs computes the GTID position at target by reading its file from the start.
func (c *Client) scanGTIDs(ctx context.Context, target binlog.Coordinates) (string, error) {
	set := mysql.MariadbGTIDSet{Sets: map[uint32]*mysql.MariadbGTID{}}
	found := false
	reached, err := c.scanRange(ctx, binlog.FileStart(target.File), target, func(e binlog.Event, _ binlog.Coordinates) error {
		switch e.Type {
		case binlog.EventMariaGTIDList:
			list, err := binlog.ParseGTIDList(&e)
			for _, g := range list {
				set.Sets[g.DomainID] = &g
			}
			return err
		case binlog.EventMariaGTID:
			g, _, _, err := binlog.ParseMariaDBGTID(&e)
			set.Sets[g.DomainID] = &g
			return err
		}
		found = uint64(e.EndOffset) == target.Offset
		if found { // the scan's own offset ignores binlog checkpoint events
			return ErrStopScan
		}
		return nil
	}, binlog.EventMariaGTIDList, binlog.EventMariaGTID, binlog.EventBinlogCheckpoint)
	switch {
	case err != nil && ErrorCode(err) != mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG:
		return "", err
	case !found && reached != target:
		return "", ErrInvalidOffset
	}
	return set.String(), nil
}

package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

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

// showBinlogStatus returns the status without its GTIDs.
func (q *Session) showBinlogStatus(ctx context.Context) (BinlogStatus, error) {
	r, err := q.Query(ctx, "SHOW BINARY LOG STATUS")
	if ErrorCode(err) == mysql.ER_PARSE_ERROR { // MariaDB, and MySQL before 8.4
		r, err = q.Query(ctx, "SHOW MASTER STATUS")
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
	included := s.doDB == "" || listsDatabase(s.doDB, database)
	return included && !listsDatabase(s.ignoreDB, database)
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
	if err := q.register(c.serverID); err != nil {
		return err
	}
	return q.RequireLogged(ctx, tables...)
}

// RequireLogged returns a fault if the server's binlog filters exclude one of the tables.
func (q *Session) RequireLogged(ctx context.Context, tables ...sqltext.TableName) error {
	status, err := q.showBinlogStatus(ctx)
	if err != nil {
		return q.Server().privilegeError(fmt.Errorf("query the binlog status: %w", err), q.Server().monitorPrivilege())
	}
	for _, t := range tables {
		if !status.logs(t.Schema) {
			const fix = "In the server's configuration, add the database to binlog_do_db or remove it from binlog_ignore_db, and restart the server. If outboxd has published this table before, then run `outboxd recover`, which publishes the rows that were not logged."
			return fault.Config(fault.CodeServerSetting, fix, nil,
				"the server does not log the database of %s (binlog_do_db %q, binlog_ignore_db %q)",
				t, status.doDB, status.ignoreDB)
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

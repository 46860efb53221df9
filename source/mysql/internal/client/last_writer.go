package client

import (
	"context"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

const (
	// ownWritesOfPrimary is how many of its own writes in a row show that the application writes to a server.
	ownWritesOfPrimary = 1000
	// maxFilesWithoutWrites limits the search for the last write. Each restart begins a file.
	maxFilesWithoutWrites = 5
)

// lastWrite is a result of LastWriteWasReplicated, which holds until the server's binlog grows.
type lastWrite struct {
	server     string
	end        BinlogFile
	replicated bool
}

// LastWriteWasReplicated reports whether the last transaction in the binlog came from another server. It tells a
// stopped replica from a promoted one. r must have a channel. On MySQL it reads the binlog, on another connection.
func (c *Client) LastWriteWasReplicated(ctx context.Context, r Replication) (bool, error) {
	if r.mariaDB { // r.logged has the last GTID of each domain, as DOMAIN-SERVER-SEQUENCE
		return r.logged != "" && !strings.Contains(r.logged, "-"+r.serverID+"-"), nil
	}
	c = c.Clone()
	files, err := c.recentFiles(ctx)
	if err != nil || len(files) == 0 {
		return false, err
	}
	result := lastWrite{server: c.Server.Identity, end: files[len(files)-1]}
	if known := c.lastWrite.Load(); known != nil && known.server == result.server && known.end == result.end {
		return known.replicated, nil
	}
	own, err := c.lastIsOwn(ctx, files, func(binlog.Event) bool { return true },
		binlog.EventGTID, binlog.EventAnonymousGTID, binlog.EventTaggedGTID)
	if err != nil {
		return false, err
	}
	result.replicated = !own
	c.lastWrite.Store(&result)
	return result.replicated, nil
}

// LastInsertWasOwn reports whether the last insert into one of the tables was made on this server, and not replicated.
// It reads the binlog, on another connection.
func (c *Client) LastInsertWasOwn(ctx context.Context, tables []sqltext.TableName) (bool, error) {
	c = c.Clone()
	files, err := c.recentFiles(ctx)
	if err != nil {
		return false, err
	}
	isOutbox := map[uint64]bool{} // by table id
	isInsert := func(e binlog.Event) bool {
		if e.Type != binlog.EventTableMap {
			rows := binlog.Reader{Data: e.Body}
			return isOutbox[rows.Uint(binlog.TableIDSize)]
		}
		id, schema, name, _, err := binlog.ParseTableName(e.Body)
		isOutbox[id] = err == nil && slices.ContainsFunc(tables, func(t sqltext.TableName) bool {
			return strings.EqualFold(t.Schema, string(schema)) && strings.EqualFold(t.Name, string(name))
		})
		return false
	}
	return c.lastIsOwn(ctx, files, isInsert, binlog.EventTableMap,
		binlog.EventWriteRows, binlog.EventWriteRowsV1, binlog.EventWriteRowsCompressed, binlog.EventWriteRowsCompressedV2)
}

// recentFiles refreshes c.Server, and returns the files in which to look for the last write.
func (c *Client) recentFiles(ctx context.Context) ([]BinlogFile, error) {
	q, err := c.Refresh(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	files, err := q.BinlogFiles(ctx)
	return files[max(0, len(files)-maxFilesWithoutWrites):], err
}

// lastIsOwn reports whether the last event of the types that isWrite accepts has this server's id. It is false if the
// files have none.
func (c *Client) lastIsOwn(ctx context.Context, files []BinlogFile, isWrite func(binlog.Event) bool, types ...byte) (bool, error) {
	for _, file := range slices.Backward(files) {
		found, ownInARow := false, 0
		err := c.ScanFile(ctx, binlog.FileStart(file.Name), func(e binlog.Event, _ binlog.Coordinates) error {
			if !isWrite(e) {
				return nil
			}
			found = true
			ownInARow++
			if !c.Server.HasID(e.ServerID) {
				ownInARow = 0
			}
			if ownInARow == ownWritesOfPrimary {
				return ErrStopScan
			}
			return nil
		}, types...)
		if err != nil || found {
			return ownInARow > 0, err
		}
	}
	return false, nil
}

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
	own, err := c.lastWriteIsOwn(ctx, files)
	if err != nil {
		return false, err
	}
	result.replicated = !own
	c.lastWrite.Store(&result)
	return result.replicated, nil
}

// lastWriteIsOwn reports whether the last transaction has this server's id. It is false if the files have none.
func (c *Client) lastWriteIsOwn(ctx context.Context, files []BinlogFile) (bool, error) {
	for _, file := range slices.Backward(files) {
		found, ownInARow := false, 0
		err := c.ScanFile(ctx, binlog.FileStart(file.Name), func(e binlog.Event, _ binlog.Coordinates) error {
			found = true
			ownInARow++
			if !c.Server.HasID(e.ServerID) {
				ownInARow = 0
			}
			if ownInARow == ownWritesOfPrimary {
				return ErrStopScan
			}
			return nil
		}, binlog.EventGTID, binlog.EventAnonymousGTID, binlog.EventTaggedGTID)
		if err != nil || found {
			return ownInARow > 0, err
		}
	}
	return false, nil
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

// Origin says on which server a row was inserted.
type Origin int

// The results of Client.LastInsert.
const (
	UnknownOrigin Origin = iota // no insert was found
	ThisServer
	AnotherServer
)

// LastInsert finds the origin of the last insert into one of the tables, in the recent files of the binlog. It reads
// them on another connection, up to end. If from is not zero, it is the end of an earlier search, and only later
// inserts count.
//
// No number of own inserts ends the search early, because a former primary has many before its first replicated one.
func (c *Client) LastInsert(ctx context.Context, tables []sqltext.TableName, from binlog.Coordinates) (_ Origin, end binlog.Coordinates, _ error) {
	c = c.Clone()
	files, err := c.recentFiles(ctx)
	if err != nil {
		return UnknownOrigin, end, err
	}
	if i := slices.IndexFunc(files, func(f BinlogFile) bool { return f.Name == from.File && f.Size >= from.Offset }); i >= 0 {
		files = files[i:]
		if len(files) == 1 && files[0].Size == from.Offset {
			return UnknownOrigin, from, nil
		}
	} else { // all of the files are newer, even if the binlog was reset
		from = binlog.Coordinates{}
	}

	finder := newInsertFinder(tables)
	origin := UnknownOrigin
	for i, file := range slices.Backward(files) {
		start := binlog.FileStart(file.Name)
		if file.Name == from.File {
			start = from
		}
		reached, err := c.scanRange(ctx, start, binlog.FileStart(binlog.NextFile(file.Name)), func(e binlog.Event, at binlog.Coordinates) error {
			switch {
			case at.Before(start), !finder.hasInsert(e): // a scan cannot begin beyond 4 GiB
			case c.Server.HasID(e.ServerID):
				origin = ThisServer
			default:
				origin = AnotherServer
			}
			return nil
		}, insertEvents...)
		if i == len(files)-1 {
			end = reached
		}
		if err != nil || origin != UnknownOrigin {
			return origin, end, err
		}
	}
	return UnknownOrigin, end, nil
}

// insertEvents are the types of the events that an insertFinder needs.
var insertEvents = []byte{
	binlog.EventTableMap, binlog.EventPayload,
	binlog.EventWriteRows, binlog.EventWriteRowsV1, binlog.EventWriteRowsCompressed, binlog.EventWriteRowsCompressedV2,
}

// insertFinder recognizes the inserts into some tables.
type insertFinder struct {
	names    map[sqltext.TableName]bool // in lower case
	ids      map[uint64]bool
	payloads binlog.PayloadReader
}

func newInsertFinder(tables []sqltext.TableName) *insertFinder {
	f := &insertFinder{names: map[sqltext.TableName]bool{}, ids: map[uint64]bool{}}
	f.payloads.NeedsBody = func([]byte) bool { return false }
	for _, t := range tables {
		f.names[t.Fold(true)] = true
	}
	return f
}

// hasInsert reports whether an event is such an insert, or a compressed transaction that has one.
func (f *insertFinder) hasInsert(e binlog.Event) (found bool) {
	switch e.Type {
	case binlog.EventTableMap:
		id, schema, name, _, err := binlog.ParseTableName(e.Body)
		f.ids[id] = err == nil && f.names[sqltext.TableName{Schema: string(schema), Name: string(name)}.Fold(true)]
	case binlog.EventPayload:
		_ = f.payloads.ForEach(e, func(inner binlog.Event) error { // it fails where a Scanner has cut a large event
			found = found || (slices.Contains(insertEvents, inner.Type) && f.hasInsert(inner))
			return nil
		})
	default:
		rows := binlog.Reader{Data: e.Body}
		found = f.ids[rows.Uint(binlog.TableIDSize)]
	}
	return found
}

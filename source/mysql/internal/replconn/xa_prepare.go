package replconn

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

// prepareFinder reads XA transactions that were prepared before a decoder's start. The binlog has the rows of such a
// transaction at its XA PREPARE, so a decoder that sees only the XA COMMIT lacks them. The server never logs an XA
// COMMIT without a prepare, so the finder searches backward from the commit, one file at a time.
//
// A prepared transaction is called undecided until it is committed or rolled back.
type prepareFinder struct {
	reader        Reader
	onRead        func()                        // records that the server is responding
	undecided     map[string]binlog.Coordinates // by XA ID, the start of each one that a scanned file leaves undecided
	oldestScanned string                        // a file's name, or "" before the first scan
}

// find implements txn.Lookup.FindPrepared. It locates the prepare of the transaction whose XA COMMIT is at commit, and
// reads its rows with a second decoder. The result is nil if the transaction has no outbox rows.
func (f *prepareFinder) find(ctx context.Context, id string, commit binlog.Coordinates) (*txn.PreparedXA, error) {
	at, ok := f.undecided[id]
	if !ok {
		if err := f.search(ctx, id, commit); err != nil {
			return nil, err
		}
		at = f.undecided[id]
	}

	f.onRead() // before and after the read, so that the waiting stream does not take the server for silent
	defer f.onRead()
	mariaDB := f.reader.Client.Server.MariaDB
	from := position.StartAtOffset(position.Position{MariaDB: mariaDB, File: at.File, Offset: at.Offset})
	d, err := f.reader.auxiliary().newDump(ctx, from, f.onRead)
	if err != nil {
		return nil, err
	}
	d.Decoder.Lookup.FindPrepared = nil // the second decoder must not start a search of its own
	afterOneTransaction := Reaches(binlog.Coordinates{File: at.File, Offset: at.Offset + 1})
	if err := f.reader.readRange(ctx, d, from, afterOneTransaction); err != nil {
		return nil, fmt.Errorf("read the prepare of an XA transaction: %w", err)
	}
	return d.Decoder.TakePrepared(id), nil
}

// search scans older files until id is in f.undecided.
func (f *prepareFinder) search(ctx context.Context, id string, commit binlog.Coordinates) error {
	q, err := f.reader.Client.Connect(ctx)
	if err != nil {
		return err
	}
	files, err := q.BinlogFiles(ctx)
	q.Disconnect()
	if err != nil {
		return err
	}

	for _, file := range slices.Backward(files) {
		start := binlog.Coordinates{File: file.Name}
		searched := f.oldestScanned != "" && !start.Before(binlog.Coordinates{File: f.oldestScanned})
		if commit.Before(start) || searched {
			continue
		}
		end := binlog.Coordinates{File: file.Name, Offset: file.Size}
		if file.Name == commit.File {
			end = commit
		}

		scanner, found := txn.PreparedScanner(end)
		scanner.OnRead = f.onRead
		scanner.OnSlow = func(at binlog.Coordinates) {
			f.reader.Log.Info(
				"an XA transaction that was prepared before the start position has committed; searching for its rows",
				zap.Stringer("at", at), zap.Stringer("end", end))
		}
		if err := f.reader.Client.Scan(ctx, scanner); err != nil {
			return fmt.Errorf("search for the prepare of an XA transaction: %w", err)
		}

		// Merge the two maps. An ID can be reused, so the entries from later files overwrite those of this one.
		maps.Copy(found, f.undecided)
		f.undecided = found
		f.oldestScanned = file.Name
		if _, ok := found[id]; ok {
			return nil
		}
	}
	return txn.ErrPrepareNotFound
}

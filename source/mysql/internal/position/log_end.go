package position

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// LogEnd is a point in one server's binlog that follows every transaction that was visible when it was taken.
// A position that has passed it (see Position.Passed) is therefore after every row that a query had returned by then.
type LogEnd struct {
	end    Position // without a file if the user may not query the binlog's end
	server string   // as by serverHash
}

// logEndServerField separates the position from the server in the text of a LogEnd.
const logEndServerField = "&server="

// ReadLogEnd returns the current end of the binlog.
//
// Every server logs a transaction before making it visible, so the binlog's last offset follows every visible
// transaction. The GTIDs need more care: MySQL adds a GTID to gtid_executed only after its transaction has become
// visible. Until then the GTID is in gtid_owned, which is therefore read first and included.
func ReadLogEnd(ctx context.Context, q *client.Session) (LogEnd, error) {
	server := q.Server()
	at := Position{MariaDB: server.MariaDB, ByGTID: server.GTIDMode, ServerUUID: server.UUID, Galera: galeraNode(q)}
	var owned string
	if at.UsesMySQLGTIDs() {
		var err error
		owned, err = q.QueryValue(ctx, "SELECT @@global.gtid_owned")
		if err != nil {
			return LogEnd{}, fmt.Errorf("query gtid_owned: %w", err)
		}
	}

	end, err := q.BinlogStatus(ctx)
	if fault.Is(err, fault.CodeGrantMissing) && at.UsesMySQLGTIDs() { // the GTIDs suffice, and need no privilege
		end.GTIDs, err = q.QueryGTIDs(ctx, "@@global.gtid_executed")
	}
	if err != nil {
		return LogEnd{}, err
	}
	at.File = end.File
	at.Offset = end.Offset
	at.GTIDs = end.GTIDs

	if at.File != "" && at.Offset <= emptyFileSize && !at.MariaDB { // on MariaDB, Passed accepts equal GTIDs whatever the file
		files, err := q.BinlogFiles(ctx)
		if err != nil {
			return LogEnd{}, err
		}
		last := skipEmptyFiles(files, end.Coordinates)
		at.File = last.File
		at.Offset = last.Offset
	}

	if owned != "" {
		withOwned := strings.TrimPrefix(at.GTIDs+","+ownedGTIDs(owned), ",") // at.GTIDs may be empty
		at, err = at.withCanonicalGTIDs(withOwned)
		if err != nil {
			return LogEnd{}, err
		}
	}
	return LogEnd{end: at, server: serverHash(server)}, nil
}

// A MySQL binlog file up to emptyFileSize has only its header, and perhaps the event that ends it. That event is at
// most closingEventSize long, and any transaction is longer.
const (
	emptyFileSize    = 256
	closingEventSize = 100
)

// skipEmptyFiles moves end, which is in a file without transactions, back into the last transaction or to its end.
//
// Say that the last transaction is in file 7, and the server has since rotated to file 8. A position advances only with
// transactions, so an idle stream stays in file 7, and would never pass a log end in file 8.
func skipEmptyFiles(files []client.BinlogFile, end binlog.Coordinates) binlog.Coordinates {
	for _, file := range slices.Backward(files) {
		start := binlog.FileStart(file.Name)
		if end.Before(start) { // the file was created after end was read
			continue
		}
		if file.Name != end.File && file.Size > emptyFileSize {
			// This file has the last transaction, which ends at this offset or a little later.
			return binlog.Coordinates{File: file.Name, Offset: file.Size - closingEventSize}
		}
		end = start // the file has no transaction before end
	}
	return end
}

func (e LogEnd) String() string { return string(e.end.Encode()) + logEndServerField + e.server }

// ParseLogEnd decodes the result of LogEnd.String.
func ParseLogEnd(text string) (LogEnd, error) {
	text, server, _ := strings.Cut(text, logEndServerField)
	end, err := Parse(source.Position(text))
	if err != nil {
		return LogEnd{}, fmt.Errorf("parse mark: %w", err)
	}
	return LogEnd{end: end, server: server}, nil
}

// Coordinates returns the log end's file and offset. ok is false if it has none on that server.
func (e LogEnd) Coordinates(server *client.Server) (at binlog.Coordinates, ok bool) {
	return e.end.Coordinates(), e.end.File != "" && e.server == serverHash(server)
}

// Passed reports whether every transaction before logEnd is known to be before p.
func (p Position) Passed(logEnd LogEnd) bool {
	end := logEnd.end
	if p.MariaDB != end.MariaDB {
		return false
	}
	if p.UsesMySQLGTIDs() {
		return end.ByGTID && p.covers(end)
	}

	// MariaDB's offsets alone prove nothing, because after a failover p's file may be the former primary's.
	if p.MariaDB && !p.covers(end) {
		return false
	}
	// Different servers do not share offsets, and Galera nodes do not share GTIDs either.
	if p.ServerUUID != end.ServerUUID || p.Galera.node != end.Galera.node {
		return false
	}
	// On MariaDB, p has all of end's GTIDs by now. If the reverse holds too, both follow the same transactions, even if
	// other events have moved the log end's offset on.
	if p.MariaDB && end.covers(p) {
		return true
	}
	return end.File != "" && !p.Coordinates().Before(end.Coordinates())
}

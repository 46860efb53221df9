package rows

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/replconn"
	"github.com/outboxd/outboxd/source/mysql/internal/resume"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
	"github.com/outboxd/outboxd/source/snapshot"
	"github.com/outboxd/outboxd/source/sortkey"
)

// Reader reads rows from the tables, or from a range of the binlog.
type Reader struct {
	Parts

	sortKeys sortkey.Keys // the order of each table's last ordered listing
	clocks   listing.Clocks
	// listedServer is the identity of the server on which rows were last listed. LogEnd checks that it is on the same
	// server, and clears the field.
	listedServer string
}

// Parts has what a Reader needs.
type Parts struct {
	Client    *client.Client
	Tables    *session.Tables
	Binlog    replconn.Reader
	Validator *resume.Validator                  // validates the position at which a scan of the binlog starts
	Order     mysnapshot.Config                  // an ordered listing sorts as a snapshot would
	Columns   table.Chooser                      // names a table's id and creation time columns; may be nil
	TimeZone  func(*source.Table) *time.Location // returns the configured zone of a table's timestamps, or nil
	Log       *zap.Logger
}

// NewReader returns a Reader without connecting.
func NewReader(p Parts) *Reader {
	return &Reader{Parts: p, clocks: listing.Clocks{Configured: p.TimeZone, Log: p.Log}}
}

// SortKeys returns the order of each table's last ordered listing.
func (r *Reader) SortKeys() *sortkey.Keys { return &r.sortKeys }

// LogEnd returns the current end of the binlog, which follows every row that a listing has seen.
func (r *Reader) LogEnd(ctx context.Context) (string, error) {
	q, err := r.Client.Refresh(ctx)
	if err != nil {
		return "", err
	}
	defer q.Disconnect()

	listedServer := r.listedServer
	r.listedServer = ""
	if listedServer != "" && listedServer != r.Client.Server.Identity { // this server may not have the listed rows yet
		return "", errServerChanged
	}
	end, err := position.ReadLogEnd(ctx, q)
	if err != nil {
		return "", err
	}
	return end.String(), nil
}

// HasPassed reports whether a checkpoint has reached a result of LogEnd. That is never so
// while tables are being added or a snapshot is unfinished, because earlier rows may still be undelivered.
func (r *Reader) HasPassed(pos source.Position, logEnd string) (bool, error) {
	if _, adding := snapshot.ParsePair(pos); adding {
		return false, nil
	}
	at, err := resume.ParseStored(pos)
	if err != nil {
		return false, err
	}
	if at.Snapshot != nil {
		return false, nil
	}
	end, err := position.ParseLogEnd(logEnd)
	if err != nil {
		return false, err
	}
	return at.Passed(end), nil
}

// CoveredTables returns the tables that pos lists, except those with an unfinished
// snapshot.
func (r *Reader) CoveredTables(ctx context.Context, pos source.Position) ([]string, error) {
	pos = snapshot.KnownPosition(pos) // without the tables that are still being added
	at, err := resume.ParseStored(pos)
	if err != nil {
		return nil, err
	}
	if r.Client.Server.Identity == "" { // not connected yet, and the server decides how names are spelled
		q, err := r.Client.Refresh(ctx)
		if err != nil {
			return nil, err
		}
		q.Disconnect()
	}
	if at.Tables == "" { // a position without a list stands for the current tables
		if err := r.Tables.Refresh(ctx); err != nil {
			return nil, err
		}
	}

	var covered []string
	for _, t := range r.Tables.Listed(at) {
		t = r.Client.Server.BinlogName(t)
		isTable := func(c snapshot.Table) bool { return r.Client.Server.BinlogName(session.CursorName(c)) == t }
		if at.Snapshot == nil || !slices.ContainsFunc(at.Snapshot.Tables, isTable) {
			covered = append(covered, session.PublicName(t))
		}
	}
	return covered, nil
}

// Definition implements database.TableReader.
func (r *Reader) Definition(ctx context.Context, name source.TableName) (*source.Table, error) {
	q, err := r.Client.Refresh(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	columns, err := q.Columns(ctx, sqltext.TableName(name))
	if err != nil {
		return nil, err
	}
	return r.Client.Server.SourceTable(sqltext.TableName(name), columns), nil
}

// errServerChanged is retried: the next attempt uses the new server throughout.
var errServerChanged = errors.New("the source URL led to another server while rows were being compared with the binlog")

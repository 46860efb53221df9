package postgres

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/internal/contract/sortkey"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// tableReader reads rows for commands and background workers. It runs beside the stream, and does not need the lease.
type tableReader struct {
	cfg       *sessionConfig
	order     snapshotConfig
	dialer    *dialer
	tables    *tableSet
	positions *positionLoader
	leftOut   rowDescriber
	bypasses  *tableWatch
	admit     scanAdmitter
	log       *zap.Logger

	sortKeys    sortkey.Keys
	zoneNotices creation.Notices // logs once that the time zone of a creation time column is only assumed
}

// readerParts are what a Reader shares with the rest of its source.
type readerParts struct {
	Config    *sessionConfig
	Order     snapshotConfig // a listing is sorted like a snapshot
	Dialer    *dialer
	Tables    *tableSet
	Positions *positionLoader
	LeftOut   rowDescriber
	Bypasses  *tableWatch
	Admit     scanAdmitter
	Log       *zap.Logger
}

// scanAdmitter returns the function that decides about the tenants that a scan from pos meets in the log. It comes from
// the stream, so that a scan finds the rows that a stream would publish.
type scanAdmitter func(ctx context.Context, d dialer, db *catalog.Conn, pos position.Position) (pgoutput.AdmitFunc, error)

// newTableReader returns a Reader. It does not connect.
func newTableReader(p readerParts) *tableReader {
	return &tableReader{
		cfg:       p.Config,
		order:     p.Order,
		dialer:    p.Dialer,
		tables:    p.Tables,
		positions: p.Positions,
		leftOut:   p.LeftOut,
		bypasses:  p.Bypasses,
		admit:     p.Admit,
		log:       p.Log,
	}
}

// SortKeys returns the record of the order in which each table was listed.
func (r *tableReader) SortKeys() *sortkey.Keys { return &r.sortKeys }

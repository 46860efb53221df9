package rows

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/internal/contract/sortkey"
	"github.com/outboxd/outboxd/source/postgres/internal/bypass"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/leftout"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/resume"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
)

// Reader reads rows for commands and background workers. It runs beside the stream, and does not need the lease.
type Reader struct {
	cfg       *session.Config
	order     pgsnapshot.Config
	dialer    *session.Dialer
	tables    *session.Tables
	positions *resume.Positions
	leftOut   leftout.Describer
	bypasses  *bypass.Watch
	admit     Admitter
	log       *zap.Logger

	sortKeys    sortkey.Keys
	zoneNotices creation.Notices // logs once that the time zone of a creation time column is only assumed
}

// Parts are what a Reader shares with the rest of its source.
type Parts struct {
	Config    *session.Config
	Order     pgsnapshot.Config // a listing is sorted like a snapshot
	Dialer    *session.Dialer
	Tables    *session.Tables
	Positions *resume.Positions
	LeftOut   leftout.Describer
	Bypasses  *bypass.Watch
	Admit     Admitter
	Log       *zap.Logger
}

// Admitter returns the function that decides about the tenants that a scan from pos meets in the log. It comes from
// the stream, so that a scan finds the rows that a stream would publish.
type Admitter func(ctx context.Context, d session.Dialer, db *catalog.Conn, pos position.Position) (pgoutput.AdmitFunc, error)

// NewReader returns a Reader. It does not connect.
func NewReader(p Parts) *Reader {
	return &Reader{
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
func (r *Reader) SortKeys() *sortkey.Keys { return &r.sortKeys }

package stream

import (
	"context"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/bypass"
	"github.com/outboxd/outboxd/source/postgres/internal/leftout"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
	"github.com/outboxd/outboxd/source/postgres/internal/provision"
	"github.com/outboxd/outboxd/source/postgres/internal/resume"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
	"github.com/outboxd/outboxd/source/tenant"
)

// Streamer is the part of a source that the engine publishes from. Its state outlives a stream.
type Streamer struct {
	Parts

	labelKeys []int64           // the advisory locks that accompany each lease
	capture   captureSource     // says whether a position covers every configured table
	retention *retentionTracker // measures the WAL that the slot retains while no stream is open
	starts    *follow.Starts    // reports of rows that a start left unpublished, until the engine takes them

	lease       *heldLease // the result of the last Acquire, or nil
	stopKeeping func()     // ends the reuse of a session that Acquire has begun

	created firstStart // the result of a Begin that created the slot, in case Begin is called again
	// abandonedSlotStart is the start of a slot that Begin created before it failed, and may have been unable to drop.
	abandonedSlotStart pglogrepl.LSN
}

// Parts are what a Streamer shares with the rest of its source.
type Parts struct {
	Config    *session.Config
	Dialer    *session.Dialer
	Tables    *session.Tables
	Inspector *prereq.Inspector
	Positions *resume.Positions
	Provision provision.Factory
	Snapshots *pgsnapshot.Snapshotter
	LeftOut   leftout.Describer
	Roster    *follow.Roster
	Bypasses  *bypass.Watch
	Log       *zap.Logger
}

// New returns a Streamer. It does not connect.
func New(p Parts) *Streamer {
	return &Streamer{
		Parts:     p,
		labelKeys: keysOf(p.Config.Name, p.Config.Labels...),
		capture:   captureSource{follow.NewCaptureTracker(contentsOf), p.Tables, p.Dialer.Objects.Tenants},
		retention: &retentionTracker{walEnd: p.Positions.WALEnd()},
		starts:    &follow.Starts{},

		stopKeeping: func() {},
	}
}

// Retention measures the WAL that the slot retains, whatever the position. That grows even while no stream is open.
func (s *Streamer) Retention(ctx context.Context, _ source.Position) (database.Retention, error) {
	db, err := s.Dialer.Borrow(ctx)
	if err != nil {
		return database.Retention{}, err
	}
	defer db.Close()
	return s.retention.refresh(ctx, db)
}

// TakeStarts removes and returns the pending reports: first those of the rows that were left out, and then those of
// bypassed rows.
func (s *Streamer) TakeStarts() []database.TableStart {
	return append(s.starts.Take(), s.Bypasses.Take()...)
}

// Capture tells which tables a position captures.
func (s *Streamer) Capture() database.Capture { return s.capture }

// Tenants implements database.Positions.
func (s *Streamer) Tenants() tenant.Source {
	if s.Dialer.Objects.Tenants == nil {
		return nil
	}
	return tenantSource{Roster: s.Roster, dialer: s.Dialer, tables: s.Tables, examiner: s.Inspector.Examiner(), columns: s.LeftOut.Columns}
}

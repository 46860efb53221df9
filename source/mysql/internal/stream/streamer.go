package stream

import (
	"cmp"
	"context"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/prereq"
	"github.com/outboxd/outboxd/source/mysql/internal/replconn"
	"github.com/outboxd/outboxd/source/mysql/internal/resume"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
)

// Streamer holds the lease, and opens streams.
type Streamer struct {
	Parts

	validator *resume.Validator
	capture   captureSource

	lease      *heldLease       // the most recent one, or nil
	primary    string           // the identity of the last server that Acquire has found writable
	labelLocks []string         // the user locks that accompany the lease; see HeldLabels
	retention  retentionTracker // used while no stream is open

	standstill atomic.Pointer[database.Standstill] // see replicaWatch; it outlasts a stream
}

// Parts has a Streamer's settings, and the parts that it uses.
type Parts struct {
	database.Config

	Log       *zap.Logger
	Client    *client.Client
	Tables    *session.Tables
	Reader    replconn.Reader
	Snapshots *mysnapshot.Snapshotter
	Inspector *prereq.Inspector
}

// New returns a Streamer without connecting.
func New(p Parts) *Streamer {
	p.IdleInterval = cmp.Or(p.IdleInterval, idleInterval)
	s := &Streamer{Parts: p, capture: captureSource{CaptureTracker: follow.NewCaptureTracker(contentsOf), tables: p.Tables}}
	s.labelLocks = s.locksOf(p.Labels)
	s.Reader.Decoding.Updates = p.Updates // the source's other readers report none
	s.validator = &resume.Validator{
		Client:     p.Client,
		Tables:     p.Tables,
		Reader:     p.Reader,
		Log:        p.Log,
		CheckLease: func() error { return s.lease.cancelIfUnfit(s.Client) },
	}
	return s
}

// Validator returns the validator that Open uses. The commands share it, because it also watches over the lease.
func (s *Streamer) Validator() *resume.Validator { return s.validator }

// Capture tells which tables are captured.
func (s *Streamer) Capture() database.Capture { return s.capture }

// ExpectResets sets txn.Config.ExpectsResets for the streams that are opened from now on.
func (s *Streamer) ExpectResets() { s.Reader.Decoding.ExpectsResets = true }

// Retention measures how much binlog follows a position, and how long the server will keep it.
func (s *Streamer) Retention(ctx context.Context, from source.Position) (database.Retention, error) {
	q, err := s.Client.Connect(ctx)
	if err != nil {
		return database.Retention{}, err
	}
	defer q.Disconnect()
	return s.retention.update(ctx, q, from)
}

// TakeStarts removes and returns the queued reports: of tables' starts, and of rows that may have bypassed the binlog.
func (s *Streamer) TakeStarts() []database.TableStart {
	return append(s.Snapshots.Starts.Take(), s.Reader.Unlogged.Take()...)
}

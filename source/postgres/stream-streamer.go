package postgres

import (
	"context"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
)

// streamer is the part of a source that the engine publishes from. Its state outlives a stream.
type streamer struct {
	cfg       *sessionConfig
	dialer    *dialer
	tables    *tableSet
	inspector *inspector
	positions *positionLoader
	provision provisionFactory
	snapshots *snapshotter
	leftOut   rowDescriber
	roster    *follow.Roster
	bypasses  *tableWatch
	log       *zap.Logger

	labels    *leaseLabels
	capture   captureSource     // says whether a position covers every configured table
	retention *retentionTracker // measures the WAL that the slot retains while no stream is open
	starts    *follow.Starts    // reports of rows that a start left unpublished, until the engine takes them

	created firstStart // the result of a Begin that created the slot, in case Begin is called again
	// abandonedSlotStart is the start of a slot that Begin created before it failed, and may have been unable to drop.
	abandonedSlotStart pglogrepl.LSN
}

// streamParts are what a Streamer shares with the rest of its source.
type streamParts struct {
	Config    *sessionConfig
	Dialer    *dialer
	Tables    *tableSet
	Inspector *inspector
	Positions *positionLoader
	Provision provisionFactory
	Snapshots *snapshotter
	LeftOut   rowDescriber
	Roster    *follow.Roster
	Bypasses  *tableWatch
	Log       *zap.Logger
}

// newStreamer returns a Streamer. It does not connect.
func newStreamer(p streamParts) *streamer {
	return &streamer{
		cfg:       p.Config,
		dialer:    p.Dialer,
		tables:    p.Tables,
		inspector: p.Inspector,
		positions: p.Positions,
		provision: p.Provision,
		snapshots: p.Snapshots,
		leftOut:   p.LeftOut,
		roster:    p.Roster,
		bypasses:  p.Bypasses,
		log:       p.Log,
		labels:    &leaseLabels{name: p.Config.Name, dialer: p.Dialer},
		capture:   captureSource{follow.NewCaptureTracker(contentsOf), p.Tables, p.Dialer.Objects.Tenants},
		retention: &retentionTracker{walEnd: p.Positions.WALEnd()},
		starts:    &follow.Starts{},
	}
}

// Validate returns an error if a stream could not continue from a position. It needs no lease.
func (s *streamer) Validate(ctx context.Context, from source.Position) error {
	return s.positions.Validate(ctx, from)
}

// AwaitSlotStart waits until the rows in a new slot's snapshot would pass the gates.
func (s *streamer) AwaitSlotStart(ctx context.Context, slot replconn.CreatedSlot) error {
	return s.gates().awaitSlotStart(ctx, slot)
}

// Retention measures the WAL that the slot retains, on a connection of its own.
func (s *streamer) Retention(ctx context.Context) (source.Retention, error) {
	db, err := s.dialer.Connect(ctx, nil)
	if err != nil {
		return source.Retention{}, err
	}
	defer db.Close()
	return s.retention.refresh(ctx, db)
}

// TakeStarts implements Source.Starts. It removes and returns the pending reports: first those of the rows that were
// left out, and then those of rows that reached a table without passing through the log.
func (s *streamer) TakeStarts() []source.TableStart {
	return append(s.starts.Take(), s.bypasses.Take()...)
}

// Capture returns the capability that tells which tables a position captures.
func (s *streamer) Capture() capability.Capture { return s.capture }

// Labels returns the labels of the leases that Acquire returns.
func (s *streamer) Labels() capability.LeaseLabels { return s.labels }

// Tenants returns the capability that reports on tenants, or nil if no pattern is configured.
func (s *streamer) Tenants() tenant.Source {
	if s.dialer.Objects.Tenants == nil {
		return nil
	}
	return tenantSource{Roster: s.roster, dialer: s.dialer, tables: s.tables, examiner: s.inspector.Examiner()}
}

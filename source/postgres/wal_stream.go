package postgres

import (
	"context"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
)

// openWAL streams the tables that pos covers, starting at pos. The server may release the WAL before confirmed.
func (o *opener) openWAL(ctx context.Context, pos position.Position, confirmed pglogrepl.LSN) (*walStream, error) {
	baseTypes, notNull, err := o.db.DecodingInfo(ctx, o.tables)
	if err != nil {
		return nil, err
	}
	if err := o.inspector.requireVisibility(ctx, o.db); err != nil {
		return nil, err
	}
	visible := o.gates.newVisibilityGate()
	if err := o.inspector.requireStandbyPrivilege(ctx, o.db); err != nil {
		return nil, err
	}

	// The monitor checks the server while the stream is open, because the stream gives no sign of omitted rows.
	mon := newMonitor(o.dialer, pos, pos.Tables(o.tables), o.validator.WALEnd, o.bypasses, o.log)
	var admit pgoutput.AdmitFunc
	if o.tenants != nil { // the configuration has patterns, so further tables can join the stream
		mon.tenants = o.tenants
		admit = admitter{dialer: o.dialer, listed: o.tenants.listed, roster: o.tenants.roster}.admitFunc(mon.tables)
	}
	stream, err := o.repl.Stream(ctx, replconn.StreamConfig{
		Confirmed: confirmed,
		WALEnd:    o.validator.WALEnd,
		Abort:     mon.abort,
		Skippable: o.onlyWAL,
		Decoder: pgoutput.Config{
			Start:          pos,
			Tables:         mon.tables,
			Admit:          admit,
			MessagePrefix:  o.db.MessagePrefix,
			OnUpdate:       o.cfg.OnUpdate,
			BaseTypes:      baseTypes,
			LookupBaseType: o.dialer.baseTypeLookup(o.log),
			NotNull:        notNull,
			Validations:    mon.validations,
			Logger:         o.log,
			XIDs:           visible.queue(),
		},
	})
	if err != nil {
		return nil, err
	}

	stopMonitor := inBackground(mon.run)
	wal := &walStream{Stream: stream, retention: mon.retention, stopMonitor: stopMonitor, visibilityGate: visible}
	wal.standbyGate = o.gates.newStandbyGate(stream)
	return wal, nil
}

// baseTypeLookup resolves the type of a column that was added after the stream was opened. The stream
// waits for it, so it must finish before the next status update is due.
func (d dialer) baseTypeLookup(log *zap.Logger) func(oid uint32) (uint32, error) {
	return func(oid uint32) (uint32, error) {
		ctx, cancel := context.WithTimeout(context.Background(), replconn.StatusInterval)
		defer cancel()
		db, err := d.connect(ctx, nil)
		if err != nil {
			return 0, err
		}
		defer db.Close()
		bases, err := db.BaseTypes(ctx, []uint32{oid})
		if err != nil {
			return 0, err
		}
		if base, ok := bases[oid]; ok {
			return base, nil
		}
		log.Warn("a column's type has been dropped; treating its values as text", zap.Uint32("oid", oid))
		return oid, nil
	}
}

// walStream is a replication stream together with its monitor. Each batch passes two optional gates. The first holds it
// back until the synchronous standbys have it, and the second until other sessions can see its rows.
type walStream struct {
	*replconn.Stream
	retention      *retentionTracker
	stopMonitor    func()
	standbyGate    *standbyGate    // nil without Config.WaitForStandby
	visibilityGate *visibilityGate // nil without Config.WaitForVisibility
}

var (
	_ source.Stream               = (*walStream)(nil)
	_ source.LastReceivedReporter = (*walStream)(nil)
	_ source.ByteCounter          = (*walStream)(nil)
	_ source.RetentionReporter    = (*walStream)(nil)
	_ source.WaitReporter         = (*walStream)(nil)
)

func (s *walStream) Next(ctx context.Context) (source.Batch, error) {
	if s.visibilityGate != nil {
		return s.visibilityGate.next(ctx, s.nextReplicated)
	}
	return s.nextReplicated(ctx)
}

func (s *walStream) nextReplicated(ctx context.Context) (source.Batch, error) {
	if s.standbyGate != nil {
		return s.standbyGate.next(ctx)
	}
	return s.Stream.Next(ctx)
}

func (s *walStream) Waiting() *source.Wait {
	if s.visibilityGate != nil {
		if w := s.visibilityGate.Waiting(); w != nil {
			return w
		}
	}
	if s.standbyGate == nil {
		return nil
	}
	return s.standbyGate.waiting()
}

func (s *walStream) Retention() source.Retention { return s.retention.latest() }

func (s *walStream) Close(ctx context.Context) error {
	defer s.stopMonitor()
	defer s.visibilityGate.close() // does nothing if s.visibilityGate is nil
	if s.standbyGate != nil {
		defer s.standbyGate.close()
	}
	return s.Stream.Close(ctx)
}

// gates makes the gates that the settings ask for. It has a copy of the dialer, so any goroutine can use it.
type gates struct {
	cfg    *sessionConfig
	dialer dialer
	log    *zap.Logger
}

func (s *streamer) gates() gates { return gates{cfg: s.cfg, dialer: *s.dialer, log: s.log} }

// AwaitSlotStart waits until the rows in a new slot's snapshot would pass the gates.
func (s *streamer) AwaitSlotStart(ctx context.Context, slot replconn.CreatedSlot) error {
	return s.gates().awaitSlotStart(ctx, slot)
}

// newStandbyGate returns nil unless the settings require that gate. stream may be nil.
func (gs gates) newStandbyGate(stream *replconn.Stream) *standbyGate {
	if !gs.cfg.WaitForStandby {
		return nil
	}
	return &standbyGate{stream: stream, dialer: gs.dialer, log: gs.log}
}

package mysql

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

// tableAdder opens the streams that add tables to a running connector. A position lists the tables whose rows were
// delivered up to it. For any other configured table, a start position and view are found as on a first start. Its
// existing rows are published while the known tables keep streaming (snapshot.Merge), and then the binlog is read
// again from its start position (snapshot.CatchUp).
//
// Each step reuses Source's own operations, so this is a second facade rather than a part.
type tableAdder struct{ source *Source }

func (s *Source) adder() tableAdder { return tableAdder{s} }

func (a tableAdder) openLog(ctx context.Context, from position.Start, delivered *txn.Delivered) (source.Stream, error) {
	s := a.source
	tables, _ := s.tables.Partition(from.At)
	return s.reader.forTables(tables).openStream(ctx, from, streamOptions{lease: s.lease, eager: true, delivered: delivered})
}

// start begins adding tables to a connector at from.
func (a tableAdder) start(ctx context.Context, from position.Start, tables []sqltext.TableName) (source.Stream, error) {
	s := a.source
	added := newSource(s.cfg, s.client.Clone(), tables, s.log) // for the boundary's goroutine
	mode, err := added.snapshots.chooseStart(ctx, s.cfg.New)
	if err != nil {
		return nil, err
	}
	s.snapshots.closeView()
	log, err := a.openLog(ctx, from, nil)
	if err != nil {
		return nil, err
	}
	s.log.Info(snapshot.MsgAddingTables, zap.Stringers("tables", tables), zap.String("start", string(mode)))
	find := func(ctx context.Context) (source.Position, source.Stream, error) {
		pos, err := added.Begin(ctx, source.First{Mode: mode})
		if err != nil {
			return "", nil, err
		}
		at, err := position.Parse(pos)
		if err != nil {
			return "", nil, err
		}
		s.log.Info(snapshot.MsgTablesAdded, zap.Stringers("tables", tables), zap.Stringer("place", at.Coordinates()), zap.Bool("rows_to_publish", at.Snapshot != nil))
		if s.snapshots.view = added.snapshots.view; at.Snapshot == nil {
			return pos, nil, nil
		}
		return pos, s.snapshots.stream(ctx, at, s.snapshots.view, nil, false), nil
	}
	boundary := snapshot.RetryBoundary(find, func(err error) bool { return fault.As(err) == nil }, s.log)
	return snapshot.Merge(snapshot.Pair{Known: from.At.Encode()}, log, boundary, position.AtOrAfter, ""), nil
}

// resume continues adding tables from a checkpoint.
func (a tableAdder) resume(ctx context.Context, pair snapshot.Pair) (source.Stream, error) {
	s := a.source
	known, err := s.validate(ctx, pair.Known)
	if err != nil {
		return nil, err
	}
	added, err := s.validate(ctx, pair.New)
	if err != nil {
		return nil, err
	}
	known.At, added.At = s.pruneTables(known.At), s.pruneTables(added.At)
	if added.At.Tables == position.NoTables { // they were all removed again
		return s.Open(ctx, known.At.Encode())
	}
	if added.At.Snapshot == nil && position.AtOrAfter(pair.Known, pair.New) {
		return a.catchUp(ctx, known.At, added)
	}
	view, err := s.snapshots.viewFor(ctx, added)
	if err != nil {
		return nil, err
	}
	// The stream may never report CaughtUp on a busy server that lags or whose clock is off, so Merge needs the end.
	end, err := currentPosition(ctx, s.client, s.locator)
	if err != nil {
		return nil, err
	}
	log, err := a.openLog(ctx, known, nil)
	if err != nil {
		return nil, err
	}
	boundary := func(ctx context.Context) (source.Position, source.Stream, error) {
		if view == nil {
			return added.At.Encode(), nil, nil
		}
		return added.At.Encode(), s.snapshots.stream(ctx, added.At, view, nil, false), nil
	}
	return snapshot.Merge(snapshot.Pair{Known: known.At.Encode(), New: added.At.Encode()}, log, boundary, position.AtOrAfter, end.Encode()), nil
}

// catchUp reads the binlog from the added tables' position up to that of the known tables.
func (a tableAdder) catchUp(ctx context.Context, known position.Position, added position.Start) (source.Stream, error) {
	a.source.snapshots.closeView()
	added.At = added.At.WithTablesOf(known)
	tables := a.source.tables
	log, err := a.openLog(ctx, added, txn.DeliveredBefore(known, func(t *source.Table) bool { return known.HasTable(tables.EncodedName(nameOf(t))) }))
	if err != nil {
		return nil, err
	}
	return snapshot.CatchUp(snapshot.Pair{Known: known.Encode(), New: added.At.Encode()}, log, position.AtOrAfter, nil), nil
}

package simulation

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/snapshot"
)

var errDisconnected = errors.New("the replication connection has ended")

// logStream reads the log through the slot.
type logStream struct {
	database.NoStats
	p   *process
	db  *fakeDatabase
	lsn int
	// rest is the unread part of the transaction after lsn, once a batch has ended inside it.
	rest []source.Row
}

// Next loses nothing if ctx ends, because the engine interrupts it to run a release and then continues.
func (s *logStream) Next(ctx context.Context) (b source.Batch, err error) {
	w := s.p.w
	for {
		w.mu.Lock()
		ready, changed := s.db.reader != s || s.lsn < len(s.db.log), s.db.changed
		w.mu.Unlock()
		if ready {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return b, context.Cause(ctx)
		}
	}
	err = s.p.call(ctx, opReadLog, func() error {
		if s.db.reader != s {
			return errDisconnected
		}
		b = withOwnMemory(s.batch())
		return nil
	})
	return b, err
}

// batch returns whole transactions, or a piece of one.
func (s *logStream) batch() source.Batch {
	d := s.p.w.dice("batch", s.p.number)
	limit, boundaries := 1+d.below(maxBatchRows), map[int]source.Position{}
	var b source.Batch
	for s.lsn < len(s.db.log) {
		rows := s.rest
		if rows == nil {
			rows = s.db.transaction(s.lsn)
		}
		if len(b.Rows)+len(rows) > limit {
			if b.Position == "" {
				s.rest = rows[limit:]
				return source.Batch{Rows: rows[:limit:limit]}
			}
			break
		}
		s.lsn, s.rest = s.lsn+1, nil
		b.Rows, b.Position = append(b.Rows, rows...), position{lsn: s.lsn}.encode()
		boundaries[len(b.Rows)] = b.Position
	}
	b.At, b.CaughtUp = func(n int) source.Position { return boundaries[n] }, s.lsn == len(s.db.log)
	return b
}

// withOwnMemory copies the batch's values to memory that Recycle overwrites, so that any later use corrupts a record.
func withOwnMemory(b source.Batch) source.Batch {
	var lent [][]byte
	for i := range b.Rows {
		b.Rows[i].Values = slices.Clone(b.Rows[i].Values)
		for j := range b.Rows[i].Values {
			value := &b.Rows[i].Values[j]
			value.Data = bytes.Clone(value.Data)
			lent = append(lent, value.Data)
		}
	}
	b.Recycle = func() {
		for _, data := range lent {
			clear(data)
		}
	}
	return b
}

func (s *logStream) Confirm(pos source.Position) {
	at, err := parsePosition(pos)
	s.p.w.locked(func() {
		if err == nil && s.db.reader == s && !s.p.dead && !s.p.frozen() {
			s.db.slot.confirmed = max(s.db.slot.confirmed, at.lsn)
		}
	})
}

func (s *logStream) Close(context.Context) error {
	s.p.w.locked(func() {
		if s.db.reader == s {
			s.db.disconnectReader()
		}
	})
	return nil
}

// startSnapshot runs the real snapshot stream on a modelled view.
func (s *modelSource) startSnapshot(at position, log *logStream) database.Stream {
	s.p.w.locked(func() {
		if s.p.w.counts[snapshotRead]++; at.snapshot.Done > 0 {
			s.p.w.count(s.p.name, snapshotResumed)
		}
	})
	return snapshot.Start(snapshot.Config{
		Reader: view{s.p, at.lsn}, Cursor: at.snapshot, TxID: strconv.Itoa(at.lsn) + "/snapshot", Progress: &s.progress, Logger: zap.NewNop(), Log: log,
		Position: func(c *snapshot.Cursor) source.Position { return position{at.lsn, c}.encode() },
	})
}

// view reads the rows that were committed before lsn.
type view struct {
	p   *process
	lsn int
}

func (v view) ReadTable(ctx context.Context, t snapshot.Table, _ string, to *snapshot.Writer) error {
	to.Begin(outbox, nil, nil)
	after := 0
	if t.After != nil {
		after, _ = strconv.Atoi(t.After[0])
	}
	through, _ := strconv.Atoi(t.Through[0])
	for id := after + 1; id <= through; id++ {
		var columns [][]byte
		err := v.p.call(ctx, opReadTable, func() error {
			if r := v.p.w.db.rows[id-1]; r.inTable() && r.lsn <= v.lsn {
				for _, value := range r.values {
					columns = append(columns, value.Data)
				}
			}
			return nil
		})
		if err == nil && columns != nil {
			err = to.Add(columns, [][]byte{columns[0]})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (view) TableName(snapshot.Table) string                     { return outbox.String() }
func (view) Interrupt(context.Context, func(time.Duration) bool) {}
func (view) Finish()                                             {}

package simulation

import (
	"context"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/snapshot"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// modelSource is a process's client of the database. It follows source/postgres.
type modelSource struct {
	sourcetest.Empty
	p        *process
	db       *fakeDatabase
	progress snapshot.Progress
	starts   []database.TableStart
	offer    func() database.Signal // nil in a command

	// The result of a Begin that created the slot.
	created      position
	createdStart database.TableStart
}

func (p *process) newSource() *modelSource { return &modelSource{p: p, db: &p.w.db} }

func (s *modelSource) Begin(ctx context.Context, first database.First) (source.Position, error) {
	at, start := s.created, s.createdStart
	err := s.p.call(ctx, opBegin, func() error {
		switch slot := s.db.slot; {
		case slot == nil:
			at, start = s.createSlot(first.Mode)
		case first.Intended && slot.confirmed == s.created.lsn: // this process failed to save the position
		case first.Mode == source.StartSnapshot:
			return fault.Config(fault.CodeStartChoice, "", nil, "a snapshot must create the slot, but it exists")
		default:
			at, start = position{lsn: slot.confirmed}, database.TableStart{Table: outbox.String(), Unknown: true}
			s.p.w.count(s.p.name, slotAdopted)
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	s.created, s.createdStart = at, start
	s.p.w.locked(func() { s.starts = append(s.starts, start) })
	return at.encode(), nil
}

func (s *modelSource) createSlot(mode source.Start) (position, database.TableStart) {
	at, start := s.db.createSlot(), database.TableStart{Table: outbox.String()}
	for _, r := range s.db.rows {
		switch {
		case !r.inTable():
		case mode == source.StartSnapshot:
			table := snapshot.Table{Schema: outbox.Schema, Name: outbox.Name, Order: []string{"id"}, Through: []string{r.idText()}}
			at.snapshot = &snapshot.Cursor{At: time.Now().UTC(), Tables: []snapshot.Table{table}}
		default:
			start.LeftOut.Add(r.values[0].Data, r.created)
			s.p.w.excuse(r, "it predates the first start")
		}
	}
	return at, start
}

func (s *modelSource) TakeStarts() (starts []database.TableStart) {
	s.p.w.locked(func() { starts, s.starts = s.starts, nil })
	return starts
}

func (s *modelSource) CurrentRows(ctx context.Context) (map[string]source.RowSet, error) {
	var rows source.RowSet
	err := s.p.call(ctx, opQuery, func() error {
		for _, r := range s.db.rows {
			if r.inTable() {
				rows.Add(r.values[0].Data, r.created)
			}
		}
		return nil
	})
	return map[string]source.RowSet{outbox.String(): rows}, err
}

func (s *modelSource) ValidatePosition(ctx context.Context, from source.Position) error {
	return s.p.call(ctx, opQuery, func() error {
		_, err := s.db.validate(from)
		return err
	})
}

// Open takes the slot from any other reader, and confirms the position.
func (s *modelSource) Open(ctx context.Context, from source.Position) (database.Stream, error) {
	var at position
	log := &logStream{p: s.p, db: s.db}
	err := s.p.call(ctx, opOpenStream, func() (err error) {
		if at, err = s.db.validate(from); err == nil {
			s.db.disconnectReader()
			s.db.reader, s.db.slot.confirmed, log.lsn = log, at.lsn, at.lsn
			s.p.w.note(s.p.name, "opens a stream at %s", from)
		}
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case at.snapshot != nil:
		return s.startSnapshot(at, log), nil
	}
	return log, nil
}

func (s *modelSource) LogEnd(ctx context.Context) (mark string, err error) {
	err = s.p.call(ctx, opQuery, func() error {
		mark = strconv.Itoa(len(s.db.log))
		return nil
	})
	return mark, err
}

func (s *modelSource) HasPassed(from source.Position, mark string) (bool, error) {
	at, err := parsePosition(from)
	end, _ := strconv.Atoi(mark)
	return err == nil && at.lsn >= end, err
}

func (s *modelSource) CoveredTables(_ context.Context, from source.Position) ([]string, error) {
	at, err := parsePosition(from)
	if err != nil || at.snapshot != nil {
		return nil, err
	}
	return []string{outbox.String()}, nil
}

func (s *modelSource) ScanLog(ctx context.Context, from source.Position, mark string, take func([]source.Row) error) error {
	var rows []source.Row
	end, _ := strconv.Atoi(mark)
	err := s.p.call(ctx, opQuery, func() error {
		at, err := s.db.validate(from)
		// As on Postgres, the position is lost unless an instance is reading the slot, and may thus have advanced it.
		if fault.As(err) != nil && s.db.reader != nil {
			return database.ErrAdvanced
		}
		for lsn := at.lsn; lsn < end && err == nil; lsn++ {
			rows = append(rows, s.db.transaction(lsn)...)
		}
		return err
	})
	if err != nil || len(rows) == 0 {
		return err
	}
	return take(rows)
}

func (s *modelSource) List(ctx context.Context, _ database.Listing, take func([]database.Listed) error) error {
	var rows []database.Listed
	err := s.p.call(ctx, opReadTable, func() error {
		for _, r := range s.db.rows {
			if r.inTable() {
				rows = append(rows, database.Listed{Row: r.sourceRow(&source.Tx{CommitAt: r.created}, 0), Made: r.created, Rank: int64(r.id)})
			}
		}
		return nil
	})
	if err != nil || len(rows) == 0 {
		return err
	}
	return take(rows)
}

func (s *modelSource) PlanRestart(ctx context.Context, lost source.Position, _ bool) (plan database.Restart, err error) {
	old, err := parsePosition(lost)
	if err != nil {
		return plan, err
	}
	err = s.p.call(ctx, opQuery, func() error {
		if slot := s.db.slot; slot != nil {
			plan = database.Restart{From: position{lsn: max(old.lsn, slot.confirmed)}.encode(), Complete: old.snapshot == nil && slot.confirmed <= old.lsn}
		}
		return nil
	})
	return plan, err
}

func (s *modelSource) Restart(ctx context.Context) (at source.Position, err error) {
	err = s.p.call(ctx, opRestart, func() error {
		at = s.db.createSlot().encode()
		s.p.w.count(s.p.name, slotReplaced)
		return nil
	})
	return at, err
}

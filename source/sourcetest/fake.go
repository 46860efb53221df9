// Package sourcetest provides the contract suite that every source must pass, and a
// scriptable in-memory source.
package sourcetest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Fake is a scriptable database.Source backed by an append-only log of transactions. Its
// scripting methods are safe for concurrent use. It also records contract violations by
// its caller; see Broken.
type Fake struct {
	Empty

	// Piece is the maximum number of a transaction's rows in one batch; 0 means no limit.
	Piece int
	// Together is how many transactions share a batch; 0 means one.
	Together int

	mu      sync.Mutex
	changed chan struct{}  // closed and replaced on every change
	log     [][]source.Row // transactions; position n follows the first n of them
	first   int            // the position that Begin returns
	begun   bool           // Begin has set first
	stream  *fakeStream    // the open one, or nil
	lease   *fakeLease
	taken   bool // another instance holds the lease

	// Scripted failures.
	beginErr error
	openErr  error
	keptErr  error
	failAt   int // streams fail before this transaction, counting from 1; 0: never
	failWith error

	// What the caller has done.
	confirmed  int
	opens      []source.Position
	violations []string
}

// Table is the table of a Fake's rows: id, aggregate_id, payload.
var Table = &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{
	{Name: "id", Type: "int8", Kind: source.Number},
	{Name: "aggregate_id", Type: "text"},
	{Name: "payload", Type: "jsonb", Kind: source.JSON},
}}

// NewFake returns a Fake with an empty log.
func NewFake() *Fake { return &Fake{changed: make(chan struct{})} }

// Append commits a transaction with one row for each aggregate ID. It increments *id to number the rows.
func (f *Fake) Append(at time.Time, id *int, aggregates ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	tx := &source.Tx{CommitAt: at, ID: strconv.Itoa(len(f.log) + 1)}
	var rows []source.Row
	for i, aggregate := range aggregates {
		*id++
		rowID := strconv.Itoa(*id)
		payload := `{"n": ` + rowID + `}`
		rows = append(rows, source.Row{
			Table: Table,
			Tx:    tx,
			Index: uint32(i),
			Size:  uint32(len(rowID) + len(aggregate) + len(payload)),
			Values: []source.Value{
				{Data: []byte(rowID), State: source.Present},
				{Data: []byte(aggregate), State: source.Present},
				{Data: []byte(payload), State: source.Present},
			},
		})
	}
	f.log = append(f.log, rows)
	f.notify()
}

// BreakStream ends the open stream with err.
func (f *Fake) BreakStream(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stream != nil {
		f.stream.err = err
	}
	f.notify()
}

// LoseLease ends the current lease. If taken is true, another instance gets it, so Acquire blocks until FreeLease.
func (f *Fake) LoseLease(taken bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.taken = taken
	if f.lease != nil {
		f.lease.end()
		f.lease = nil
	}
	f.notify()
}

// DoubtLease sets whether the current lease reports itself invalid, without ending it.
func (f *Fake) DoubtLease(doubt bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lease != nil {
		f.lease.invalid.Store(doubt)
	}
}

// FreeLease lets Acquire succeed again.
func (f *Fake) FreeLease() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.taken = false
	f.notify()
}

// FailOpen makes Open fail with err until FailOpen(nil).
func (f *Fake) FailOpen(err error) { f.set(&f.openErr, err) }

// FailKept makes Retention fail with err until FailKept(nil).
func (f *Fake) FailKept(err error) { f.set(&f.keptErr, err) }

// Retention implements database.Positions. It reports one byte for each transaction after from.
func (f *Fake) Retention(_ context.Context, from source.Position) (database.Retention, error) {
	n, err := parsePosition(from)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stream != nil {
		f.recordViolation("Kept was called while a stream is open")
	}
	if f.keptErr != nil {
		err = f.keptErr
	}
	return database.Retention{AskedAt: time.Now(), Bytes: int64(len(f.log) - n)}, err
}

// FailBegin makes Begin fail with err.
func (f *Fake) FailBegin(err error) { f.set(&f.beginErr, err) }

// FailAt makes streams fail with err before transaction n, counting from 1.
func (f *Fake) FailAt(n int, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failAt = n
	f.failWith = err
}

func (f *Fake) set(p *error, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	*p = err
}

// Confirmed returns the number of transactions that have been confirmed.
func (f *Fake) Confirmed() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.confirmed
}

// Opens returns the position of every stream opened so far.
func (f *Fake) Opens() []source.Position {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]source.Position(nil), f.opens...)
}

// Begun reports whether Begin has established a start position.
func (f *Fake) Begun() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.begun
}

// Broken returns the caller's contract violations.
func (f *Fake) Broken() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]string(nil), f.violations...)
}

// notify wakes the calls that wait for a change. The caller holds f.mu.
func (f *Fake) notify() {
	close(f.changed)
	f.changed = make(chan struct{})
}

func (f *Fake) recordViolation(format string, args ...any) {
	f.violations = append(f.violations, fmt.Sprintf(format, args...))
}

// Acquire implements database.Source.
func (f *Fake) Acquire(ctx context.Context, waiting func(string)) (database.Lease, error) {
	notified := false
	for {
		f.mu.Lock()
		if !f.taken {
			f.lease = &fakeLease{done: make(chan struct{})}
			l := f.lease
			f.mu.Unlock()
			return l, nil
		}
		changed := f.changed
		f.mu.Unlock()
		if !notified && waiting != nil {
			notified = true
			waiting("another (database session 2)")
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// Forget discards the start position, as if a slot had been dropped. The next Begin uses the end of the log.
func (f *Fake) Forget() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.begun = false
}

// Begin implements database.Source. The first call fixes the start position at the end of the log.
func (f *Fake) Begin(_ context.Context, first database.First) (source.Position, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.beginErr != nil {
		return "", f.beginErr
	}
	if !f.begun && first.Mode == source.StartResume {
		return "", fault.Position(fault.CodePositionLost, "", nil, "nothing to resume from")
	}
	if !f.begun {
		f.begun = true
		f.first = len(f.log)
	}
	return position(f.first), nil
}

// Open implements database.Source.
func (f *Fake) Open(_ context.Context, from source.Position) (database.Stream, error) {
	n, err := parsePosition(from)
	if err != nil {
		return nil, fault.Position(fault.CodeCheckpointUnreadable, "", err, "unrecognized position format")
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.openErr != nil {
		return nil, f.openErr
	}
	if f.lease == nil {
		return nil, errors.New("the lease is not held")
	}
	if f.stream != nil {
		f.recordViolation("a stream was opened while another is open")
	}
	if n < f.confirmed {
		f.recordViolation("opened at %d, before the confirmed position %d", n, f.confirmed)
	}
	f.opens = append(f.opens, from)
	f.stream = &fakeStream{fake: f, next: n}
	return f.stream, nil
}

type fakeStream struct {
	database.NoStats
	fake *Fake
	next int // index of the next transaction
	row  int // index of the next row within it
	err  error
}

func (s *fakeStream) Next(ctx context.Context) (source.Batch, error) {
	for {
		s.fake.mu.Lock()
		if s.err != nil {
			s.fake.mu.Unlock()
			return source.Batch{}, s.err
		}
		if s.fake.failAt > 0 && s.next == s.fake.failAt-1 {
			defer s.fake.mu.Unlock()
			return source.Batch{}, s.fake.failWith
		}
		if s.next < len(s.fake.log) {
			b := s.batch()
			s.fake.mu.Unlock()
			return b, nil
		}
		changed := s.fake.changed
		s.fake.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return source.Batch{}, context.Cause(ctx)
		}
	}
}

// batch consumes the next piece of a transaction, or the rest of it and as many more as Fake.Together allows.
func (s *fakeStream) batch() source.Batch {
	rows := slices.Clone(s.fake.log[s.next][s.row:]) // the caller owns the batch
	if s.fake.Piece > 0 && len(rows) > s.fake.Piece {
		s.row += s.fake.Piece
		return source.Batch{Rows: rows[:s.fake.Piece:s.fake.Piece]}
	}
	s.next++
	s.row = 0
	boundaries := map[int]source.Position{len(rows): position(s.next)} // each transaction's end, by the rows before it
	for n := 1; n < s.fake.Together && s.next < len(s.fake.log); n++ {
		rows = append(rows, s.fake.log[s.next]...)
		s.next++
		boundaries[len(rows)] = position(s.next)
	}
	return source.Batch{
		Rows:     rows,
		Position: position(s.next),
		CaughtUp: s.next == len(s.fake.log),
		At:       func(n int) source.Position { return boundaries[n] },
	}
}

func (s *fakeStream) Confirm(pos source.Position) {
	n, err := parsePosition(pos)
	s.fake.mu.Lock()
	defer s.fake.mu.Unlock()
	switch {
	case err != nil:
		s.fake.recordViolation("confirmed %q", pos)
	case n > s.next:
		s.fake.recordViolation("confirmed %d, read only %d", n, s.next)
	case n > s.fake.confirmed:
		s.fake.confirmed = n
	}
}

func (s *fakeStream) Close(context.Context) error {
	s.fake.mu.Lock()
	defer s.fake.mu.Unlock()
	if s.fake.stream == s {
		s.fake.stream = nil
	}
	s.err = errors.New("stream closed")
	s.fake.notify()
	return nil
}

type fakeLease struct {
	LoneLease
	invalid atomic.Bool
	once    sync.Once
	done    chan struct{}
}

func (l *fakeLease) end()                  { l.once.Do(func() { close(l.done) }) }
func (l *fakeLease) Done() <-chan struct{} { return l.done }

func (l *fakeLease) Release(context.Context) error {
	l.end()
	return nil
}

func (l *fakeLease) Valid() bool {
	select {
	case <-l.done:
		return false
	default:
		return !l.invalid.Load()
	}
}

func position(n int) source.Position { return source.Position("fake:" + strconv.Itoa(n)) }

func parsePosition(p source.Position) (int, error) {
	text, ok := strings.CutPrefix(string(p), "fake:")
	if !ok {
		return 0, fmt.Errorf("parse position: %q", p)
	}
	return strconv.Atoi(text)
}

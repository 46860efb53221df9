package maintenance

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

var errLost = errors.New("connection reset")

// server is a database with one table, and each session on it.
type server struct {
	sourcetest.PlainTable
	readOnly               bool
	logins, logouts, loads int
}

func (s *server) open(context.Context) (database.Maintenance, error) {
	s.logins++
	return s, nil
}

func (s *server) Reopen(context.Context) (database.Maintenance, error) {
	if s.readOnly {
		return nil, errors.New("read-only")
	}
	return s, nil
}

func (s *server) Tables() []database.MaintainedTable {
	s.loads++
	return []database.MaintainedTable{s}
}

func (s *server) Close()                { s.logouts++ }
func (*server) Survives(err error) bool { return !errors.Is(err, errLost) }
func (*server) Table() *source.Table    { return &source.Table{Name: "outbox"} }

func outboxOf(t *testing.T, s *Session) *SharedTable {
	t.Helper()
	tables, err := s.Tables(t.Context())
	require.NoError(t, "list the tables", err)
	return tables[0]
}

func TestDefinitionsAreReadAgainWithoutALogin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := &server{}
		s := NewSession(db.open)
		for range 11 {
			outboxOf(t, s)
			time.Sleep(definitionLifetime / 5)
		}
		expect.Equal(t, "readings of the definitions", db.loads, 3)
		expect.Equal(t, "logins", db.logins, 1)
	})
}

func TestConnectionIsReplacedOnlyIfThatCanHelp(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		err                error
		readOnly, replaced bool
	}{
		"a lock timeout":        {err: database.ErrLockTimeout},
		"a violated constraint": {err: errors.New("refused")},
		"a lost connection":     {err: errLost, replaced: true},
		"a missing privilege":   {err: fault.Config(fault.CodeGrantMissing, "", nil, "denied"), replaced: true},
		"a demoted primary":     {err: errors.New("refused"), readOnly: true, replaced: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := &server{readOnly: c.readOnly}
			s := NewSession(db.open)
			earlier := outboxOf(t, s)
			expect.ErrorIs(t, earlier.Do(t.Context(), func(context.Context) error { return c.err }), c.err)
			s.Expire()
			outboxOf(t, s)
			expect.Equal(t, "logged in again", db.logins == 2, c.replaced)
			expect.Equal(t, "open connections", db.logins-db.logouts, 1)

			ran := false
			_ = earlier.Do(t.Context(), func(context.Context) error { ran = true; return nil })
			expect.Equal(t, "a call on the earlier table has run", ran, !c.replaced)
		})
	}
}

func TestStopInterruptsOnlyASlowCall(t *testing.T) {
	t.Parallel()
	for duration, want := range map[time.Duration]error{finishGrace / 2: nil, time.Minute: context.Canceled} {
		synctest.Test(t, func(t *testing.T) {
			table := outboxOf(t, NewSession((&server{}).open))
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			err := table.Do(ctx, func(ctx context.Context) error {
				stop()
				select {
				case <-time.After(duration):
				case <-ctx.Done():
				}
				return ctx.Err()
			})
			expect.ErrorIs(t, err, want)
		})
	}
}

// replica is a server that may be a replica.
type replica struct {
	server
	doubt database.ReplicaDoubt
}

func (r *replica) ReplicaDoubt() database.ReplicaDoubt { return r.doubt }

func TestWorkersWaitUntilAFormerReplicaHasAWrite(t *testing.T) {
	t.Parallel()
	db := &replica{doubt: database.ReplicaDoubt{Wait: errors.New("it may be a stopped replica")}}
	s := NewSession(func(context.Context) (database.Maintenance, error) { return db, nil })
	_, err := s.Tables(t.Context())
	expect.Equal(t, "the error", err, db.doubt.Wait)
	expect.Equal(t, "logouts", db.logouts, 1)
	db.doubt.Wait = nil
	outboxOf(t, s)
}

package ops

import (
	"context"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// fakeDatabase is a database without a server.
type fakeDatabase struct {
	*sourcetest.Fake
	created bool
}

func (fakeDatabase) CurrentRows(context.Context) (map[string]source.RowSet, error) { return nil, nil }

func (fakeDatabase) NewestRows(context.Context) ([]source.Row, error) { return nil, nil }

func (fakeDatabase) Check(context.Context) []preflight.Result { return nil }

func (fakeDatabase) CheckFirst(context.Context, database.First) []preflight.Result { return nil }

func (fakeDatabase) SetupStatements() []string { return nil }

func (f fakeDatabase) Setup(context.Context) (created bool, _ error) { return f.created, nil }

func (fakeDatabase) Locate(_ context.Context, text string, _ source.Position) (source.Position, error) {
	if text == "gone" {
		return "", fault.Position(fault.CodePositionLost, "compare", nil, "it is gone")
	}
	return source.Position("fake:" + text), nil
}

func editor(db *sourcetest.Fake, c *config.Config, reason string, log *zap.Logger) Editor {
	return Editor{Parts: wiring.New(c), Reason: reason, Log: log, db: fakeDatabase{Fake: db}}
}

func logs() (*zap.Logger, *observer.ObservedLogs) {
	core, observed := observer.New(zap.DebugLevel)
	return zap.New(core), observed
}

func save(t *testing.T, c *config.Config, pos source.Position) {
	t.Helper()
	if err := wiring.New(c).NewStore(zap.NewNop()).Save(t.Context(), checkpoint.Checkpoint{Name: c.Name, Position: pos, SavedAt: time.Now()}); err != nil {
		t.Fatal(err)
	}
}

// flakyStore fails its first loads.
type flakyStore struct {
	checkpoint.Store
	fails, tries int
	err          error
}

func (s *flakyStore) Load(context.Context) (checkpoint.Checkpoint, error) {
	s.tries++
	if s.tries <= s.fails {
		return checkpoint.Checkpoint{}, s.err
	}
	return checkpoint.Checkpoint{Position: "here"}, nil
}

func assertPosition(t *testing.T, c *config.Config, want source.Position) {
	t.Helper()
	saved, found := show(t, c)
	if !found {
		t.Errorf("%s has no checkpoint, want position %q", c.Checkpoint, want)
		return
	}
	expect.Equal(t, "position in "+c.Checkpoint.String(), saved.Position, want)
}

// show returns the stored checkpoint, if there is one.
func show(t *testing.T, c *config.Config) (saved checkpoint.Checkpoint, found bool) {
	t.Helper()
	saved, found, err := ShowCheckpoint(t.Context(), wiring.New(c), zap.NewNop())
	if err != nil {
		t.Fatalf("load %s: %v", c.Checkpoint, err)
	}
	return saved, found
}

// requireFault returns err as a fault, and ends the test unless it is one with the code.
func requireFault(t *testing.T, err error, code string) *fault.Error {
	t.Helper()
	if !fault.Is(err, code) {
		t.Fatalf("error = %v, want %s", err, code)
	}
	return fault.As(err)
}

// expectAudit compares some fields of an audit line.
func expectAudit(t *testing.T, line observer.LoggedEntry, want map[string]any) {
	t.Helper()
	got := line.ContextMap()
	for field, value := range want {
		expect.Equal(t, "audit field "+field, got[field], value)
	}
}

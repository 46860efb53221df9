package ops

import (
	"context"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// fake is a database without a server.
type fake struct {
	*sourcetest.Fake
	made bool
}

func (fake) Check(context.Context) []preflight.Result { return nil }

func (fake) CheckFirst(context.Context, source.First) []preflight.Result { return nil }

func (fake) Statements() []string { return nil }

func (f fake) Setup(context.Context) (made bool, _ error) { return f.made, nil }

func (fake) Locate(_ context.Context, text string, _ source.Position) (source.Position, error) {
	if text == "gone" {
		return "", fault.Position(fault.CodePositionLost, "compare", nil, "it is gone")
	}
	return source.Position("fake:" + text), nil
}

func logs() (*zap.Logger, *observer.ObservedLogs) {
	core, seen := observer.New(zap.DebugLevel)
	return zap.New(core), seen
}

func save(t *testing.T, c *config.Config, pos source.Position) {
	t.Helper()
	if err := components.NewStore(c, zap.NewNop()).Save(t.Context(), checkpoint.Checkpoint{Name: c.Name, Position: pos, SavedAt: time.Now()}); err != nil {
		t.Fatal(err)
	}
}

// starting is a store whose brokers answer after some tries.
type starting struct {
	checkpoint.Store
	fails, tries int
	err          error
}

func (s *starting) Load(context.Context) (checkpoint.Checkpoint, error) {
	if s.tries++; s.tries <= s.fails {
		return checkpoint.Checkpoint{}, s.err
	}
	return checkpoint.Checkpoint{Position: "here"}, nil
}

func holds(t *testing.T, c *config.Config, want source.Position) {
	t.Helper()
	if place, saved, err := ShowCheckpoint(t.Context(), c, zap.NewNop()); err != nil || !saved || place.Position != want {
		t.Errorf("%s holds %+v, %v, %v; want %q", c.Checkpoint, place, saved, err, want)
	}
}

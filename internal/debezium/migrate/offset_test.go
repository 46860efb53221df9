package migrate

import (
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/wiring"
)

func TestUnfinishedCommandHasNoOffset(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	store := wiring.New(c).NewStore(zap.NewNop())
	if err := store.Save(t.Context(), checkpoint.Checkpoint{Name: c.Name, Position: "teardown1?x", SavedAt: time.Now()}); err != nil {
		t.Fatal(err)
	}
	if _, err := storedOffset(t.Context(), store, c); !fault.Is(err, fault.CodeUnfinished) {
		t.Errorf("got %v, want %s", err, fault.CodeUnfinished)
	}
}

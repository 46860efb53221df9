package ops

import (
	"errors"
	"os"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source/sourcetest"
)

func TestSetCheckpoint(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	log, observed := logs()
	db := sourcetest.NewFake()
	save(t, c, "here")
	if _, err := editor(db, c, "", log).SetCheckpoint(t.Context(), "gone"); !fault.Is(err, fault.CodePositionLost) {
		t.Errorf("a position that the source rejects: %v", err)
	}
	assertPosition(t, c, "here")
	saved, err := editor(db, c, "after a restore", log).SetCheckpoint(t.Context(), "7")
	if err != nil {
		t.Fatal(err)
	}
	expect.Equal(t, "returned position", saved.Position, "fake:7")
	assertPosition(t, c, "fake:7")
	audits := observed.FilterMessage("audit").All()
	if len(audits) != 1 {
		t.Fatalf("%d audit lines", len(audits))
	}
	expectAudit(t, audits[0], map[string]any{
		"action": "checkpoint set", "before": "here", "after": "fake:7", "reason": "after a restore",
	})

	if err := os.WriteFile(c.Checkpoint.Path, []byte("torn"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := editor(db, c, "", log).SetCheckpoint(t.Context(), "8"); err != nil {
		t.Errorf("over a corrupt checkpoint: %v", err)
	}
	assertPosition(t, c, "fake:8")

	db.LoseLease(true)
	if _, err := editor(db, c, "", log).SetCheckpoint(t.Context(), "9"); !fault.Is(err, fault.CodeLeaseHeld) {
		t.Errorf("with an active instance: %v", err)
	}
	assertPosition(t, c, "fake:8")
}

func TestSetCheckpointKeepsPause(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	st := wiring.New(c).NewStore(zap.NewNop())
	err := st.Save(t.Context(), checkpoint.Checkpoint{Name: c.Name, Position: "here", Paused: &checkpoint.Paused{By: "ann@box"}, SavedAt: time.Now()})
	if err = errors.Join(err, st.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := editor(sourcetest.NewFake(), c, "", zap.NewNop()).SetCheckpoint(t.Context(), "7"); err != nil {
		t.Fatal(err)
	}
	saved, _ := show(t, c)
	expect.Equal(t, "position", saved.Position, "fake:7")
	if saved.Paused == nil {
		t.Fatal("the pause was dropped")
	}
	expect.Equal(t, "paused by", saved.Paused.By, "ann@box")
}

func TestForeignCheckpointIsNotSet(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	other := *c
	other.Name = "other"
	save(t, &other, "there")
	if _, err := editor(sourcetest.NewFake(), c, "", zap.NewNop()).SetCheckpoint(t.Context(), "7"); !fault.Is(err, fault.CodeForeign) {
		t.Error(err)
	}
	assertPosition(t, &other, "there")
}

package ops

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// twoStores configures two stores of one connector.
func twoStores(t *testing.T) (from, to *config.Config) {
	t.Helper()
	from = configtest.Load(t)
	to, err := from.WithCheckpoint("file:" + from.Checkpoint.Path + ".copy")
	if err != nil {
		t.Fatal(err)
	}
	return from, to
}

func TestCopyCheckpoint(t *testing.T) {
	t.Parallel()
	from, to := twoStores(t)
	save(t, from, "here")
	log, observed := logs()
	e := editor(sourcetest.NewFake(), from, "to Kafka", log)
	saved, copied, err := e.CopyCheckpoint(t.Context(), wiring.New(to), false)
	if err != nil {
		t.Fatal(err)
	}
	if !copied {
		t.Fatal("nothing was copied")
	}
	expect.Equal(t, "returned position", saved.Position, "here")
	assertPosition(t, from, "here")
	assertPosition(t, to, "here")
	audit := observed.FilterMessage("audit").All()[0]
	expectAudit(t, audit, map[string]any{
		"action": "checkpoint copy", "before": "none", "after": "here", "reason": "to Kafka",
	})
	object := audit.ContextMap()["object"].(string)
	expect.Contains(t, "audit field object", object, from.Checkpoint.String()+" to "+to.Checkpoint.String())

	saved, copied, err = e.CopyCheckpoint(t.Context(), wiring.New(to), false)
	if err != nil {
		t.Fatal(err)
	}
	expect.Equal(t, "copied a second time", copied, false)
	expect.Equal(t, "position returned the second time", saved.Position, "here")
	if n := observed.FilterMessage("audit").Len(); n != 1 {
		t.Errorf("%d audit lines", n)
	}
}

// The target's contents determine whether the copy needs --yes.
func TestCopyToNonEmptyStore(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name   string
		fill   func(t *testing.T, to *config.Config)
		before string // in the audit line
		free   bool   // replaced without --yes
	}{
		{"a different position", func(t *testing.T, to *config.Config) { save(t, to, "there") }, "there", false},
		{"the same position saved at another time", func(t *testing.T, to *config.Config) { save(t, to, "here") }, "here", true},
		{"an intent", func(t *testing.T, to *config.Config) { save(t, to, "") }, "intent", true},
		{"a corrupt checkpoint", func(t *testing.T, to *config.Config) {
			if err := os.WriteFile(to.Checkpoint.Path, []byte("torn"), 0o600); err != nil {
				t.Fatal(err)
			}
		}, "unreadable", false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			from, to := twoStores(t)
			save(t, from, "here")
			tc.fill(t, to)
			log, observed := logs()
			e := editor(sourcetest.NewFake(), from, "", log)
			_, copied, err := e.CopyCheckpoint(t.Context(), wiring.New(to), false)
			if !tc.free {
				refusal := requireFault(t, err, fault.CodeConfig)
				expect.Equal(t, "copied without --yes", copied, false)
				expect.Contains(t, "error", err.Error(), tc.before)
				expect.Contains(t, "fix", refusal.Fix.String(), "--yes")
				expect.Equal(t, "log lines of the refusal", observed.Len(), 0)
				_, copied, err = e.CopyCheckpoint(t.Context(), wiring.New(to), true)
			}
			if err != nil {
				t.Fatal(err)
			}
			if !copied {
				t.Fatal("nothing was copied")
			}
			assertPosition(t, to, "here")
			if f := observed.FilterMessage("audit").All()[0].ContextMap(); f["before"] != tc.before {
				t.Errorf("audit line %v", f)
			}
		})
	}
}

func TestCopyRefuses(t *testing.T) {
	t.Parallel()
	from, to := twoStores(t)
	run := func(from, to *config.Config, db *sourcetest.Fake) error {
		_, copied, err := editor(db, from, "", zap.NewNop()).CopyCheckpoint(t.Context(), wiring.New(to), true)
		if copied {
			t.Error("copied")
		}
		return err
	}
	ofEmptyStore := requireFault(t, run(from, to, sourcetest.NewFake()), fault.CodeConfig)
	expect.Contains(t, "error for an empty store", ofEmptyStore.Error(), "there is no checkpoint")
	save(t, from, "here")
	if err := run(from, from, sourcetest.NewFake()); !fault.Is(err, fault.CodeConfig) {
		t.Errorf("onto itself: %v", err)
	}
	current := sourcetest.NewFake()
	current.LoseLease(true)
	if err := run(from, to, current); !fault.Is(err, fault.CodeLeaseHeld) {
		t.Errorf("with an active instance: %v", err)
	}
	other := *to
	other.Name = "other"
	save(t, &other, "there")
	if err := run(from, to, sourcetest.NewFake()); !fault.Is(err, fault.CodeForeign) {
		t.Errorf("over another connector's checkpoint: %v", err)
	}
	assertPosition(t, &other, "there")
	if err := os.WriteFile(from.Checkpoint.Path, []byte("torn"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := run(from, to, sourcetest.NewFake()); !fault.Is(err, fault.CodeCheckpointUnreadable) {
		t.Errorf("from a corrupt checkpoint: %v", err)
	}
}

// damagedStore fails until Delete is called.
type damagedStore struct {
	checkpoint.Store
	err     error
	deleted bool
}

func (b *damagedStore) Load(ctx context.Context) (checkpoint.Checkpoint, error) {
	if !b.deleted {
		return checkpoint.Checkpoint{}, b.err
	}
	return b.Store.Load(ctx)
}

func (b *damagedStore) Save(ctx context.Context, c checkpoint.Checkpoint) error {
	if !b.deleted {
		return b.err
	}
	return b.Store.Save(ctx, c)
}

func (b *damagedStore) Salvage(context.Context) ([]checkpoint.Parked, error) { return nil, nil }

func (b *damagedStore) Delete(ctx context.Context) error {
	b.deleted = true
	return b.Store.Delete(ctx)
}

// A topic can hold a connector's initialization record without its position.
func TestCopyOverLostPosition(t *testing.T) {
	t.Parallel()
	from, to := twoStores(t)
	e := editor(nil, from, "", zap.NewNop())
	c := checkpoint.Checkpoint{Name: from.Name, Position: "here", SavedAt: time.Now()}
	for code, text := range map[string]string{fault.CodePositionLost: "lost", fault.CodeCheckpointUnreadable: "unreadable"} {
		s := &damagedStore{Store: wiring.New(to).NewStore(zap.NewNop()), err: fault.Position(code, "", nil, "broken")}
		current, err := command.InspectStore(t.Context(), s, to)
		if err != nil {
			t.Fatal(err)
		}
		expect.Equal(t, "contents", current.String(), text)
		_, err = e.copyTo(t.Context(), s, wiring.New(to), c, false)
		_ = requireFault(t, err, fault.CodeConfig)
		expect.Equal(t, text+" checkpoint deleted without --yes", s.deleted, false)
		if _, err := e.copyTo(t.Context(), s, wiring.New(to), c, true); err != nil {
			t.Error(err)
		}
		assertPosition(t, to, "here")
	}
	none := &damagedStore{Store: wiring.New(to).NewStore(zap.NewNop()), err: errors.New("no response")}
	if _, err := command.InspectStore(t.Context(), none, to); err == nil {
		t.Error("an unreachable store was treated as empty")
	}
}

func TestCopyOfAnIntent(t *testing.T) {
	t.Parallel()
	from, to := twoStores(t)
	save(t, from, "")
	log, observed := logs()
	_, copied, err := editor(sourcetest.NewFake(), from, "", log).CopyCheckpoint(t.Context(), wiring.New(to), false)
	if err != nil {
		t.Fatal(err)
	}
	if !copied {
		t.Fatal("nothing was copied")
	}
	assertPosition(t, to, "")
	if f := observed.FilterMessage("audit").All()[0].ContextMap(); f["after"] != "intent" {
		t.Errorf("audit line %v", f)
	}
}

package ops

import (
	"context"
	"errors"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

func TestSetupCreatesFirstPositionOnce(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	log, observed := logs()
	db := fakeDatabase{Fake: sourcetest.NewFake(), created: true}
	run := func() ([]string, error) {
		s := setup{parts: wiring.New(c), log: log, connector: db, admin: db}
		err := s.apply(t.Context(), SetupOptions{Start: "now"})
		return s.lines, err
	}

	broken := errors.New("cut off")
	db.FailBegin(broken)
	if _, err := run(); !errors.Is(err, broken) {
		t.Fatal(err)
	}
	intent, found := show(t, c)
	if !found {
		t.Fatal("the intent is missing (I6)")
	}
	if !intent.Intent() {
		t.Fatalf("position after a failed setup = %q, want only an intent", intent.Position)
	}

	db.FailBegin(nil)
	if _, err := run(); err != nil {
		t.Fatal(err)
	}
	first, _ := show(t, c)
	if first.Intent() {
		t.Fatal("no position was saved")
	}
	n := observed.FilterMessage("audit").Len()

	db.created = false
	lines, err := run()
	if err != nil {
		t.Fatal(err)
	}
	if len(lines) != 2 {
		t.Fatalf("lines = %q, want two", lines)
	}
	expect.Contains(t, "line about the publication", lines[0], "already exists")
	expect.Contains(t, "line about the position", lines[1], "already exists")
	if again, _ := show(t, c); !again.Equal(first) {
		t.Errorf("the checkpoint changed to %+v, want %+v", again, first)
	}
	if observed.FilterMessage("audit").Len() != n {
		t.Error("got an audit line although nothing was created")
	}

	db.LoseLease(true)
	if _, err := run(); !fault.Is(err, fault.CodeLeaseHeld) {
		t.Errorf("with an active instance: %v", err)
	}
}

// refusingDatabase fails Begin and records its argument.
type refusingDatabase struct {
	fakeDatabase
	received *database.First
}

func (d refusingDatabase) Begin(_ context.Context, first database.First) (source.Position, error) {
	*d.received = first
	return "", fault.Position(fault.CodePositionLost, "", nil, "the slot has no checkpoint")
}

// A failed setup removes its intent; otherwise run would adopt the objects on the server as its own.
// An intent that existed before stays.
func TestRefusedSetupLeavesNoIntent(t *testing.T) {
	t.Parallel()
	for _, intended := range []bool{false, true} {
		c := configtest.Load(t)
		c.Delivery = config.ExactlyOnce
		if intended {
			save(t, c, "")
		}
		db := refusingDatabase{fakeDatabase{Fake: sourcetest.NewFake(), created: false}, new(database.First)}
		s := setup{parts: wiring.New(c), log: zap.NewNop(), connector: db, admin: db}
		if err := s.apply(t.Context(), SetupOptions{Start: "snapshot"}); !fault.Is(err, fault.CodePositionLost) {
			t.Fatal(err)
		}
		if want := (database.First{Mode: source.StartSnapshot, Intended: intended, ExactlyOnce: true}); *db.received != want {
			t.Errorf("Begin received %+v, want %+v", *db.received, want)
		}
		_, found := show(t, c)
		expect.Equal(t, "an intent is stored afterwards", found, intended)
	}
}

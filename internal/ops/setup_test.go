package ops

import (
	"context"
	"errors"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/configtest"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/sourcetest"
)

func TestSetupMakesTheFirstPlaceOnce(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	log, seen := logs()
	db := fake{sourcetest.NewFake(), true}
	run := func() ([]string, error) {
		s := setup{c: c, log: log, run: db, admin: db}
		err := s.make(t.Context(), SetupOptions{Start: "now"})
		return s.lines, err
	}

	broken := errors.New("cut off")
	db.FailBegin(broken)
	if _, err := run(); !errors.Is(err, broken) {
		t.Fatal(err)
	}
	if place, saved, err := ShowCheckpoint(t.Context(), c, zap.NewNop()); err != nil || !saved || !place.Intent() {
		t.Fatalf("no intent is left (I6): %+v, %v, %v", place, saved, err)
	}

	db.FailBegin(nil)
	if _, err := run(); err != nil {
		t.Fatal(err)
	}
	first, _, err := ShowCheckpoint(t.Context(), c, zap.NewNop())
	if err != nil || first.Intent() {
		t.Fatalf("%+v, %v", first, err)
	}
	n := seen.FilterMessage("audit").Len()

	db.made = false
	lines, err := run()
	if err != nil || len(lines) != 2 || !strings.Contains(lines[0], "is there already") || !strings.Contains(lines[1], "is there already") {
		t.Fatal(lines, err)
	}
	if again, _, err := ShowCheckpoint(t.Context(), c, zap.NewNop()); err != nil || !again.Equal(first) {
		t.Errorf("the place has moved: %+v, %v", again, err)
	}
	if seen.FilterMessage("audit").Len() != n {
		t.Error("an audit line although nothing was made")
	}

	db.LoseLease(true)
	if _, err := run(); !fault.Is(err, fault.CodeLeaseHeld) {
		t.Errorf("beside an active instance: %v", err)
	}
}

// choosy is a database that refuses to begin, and remembers what it was asked.
type choosy struct {
	fake
	asked *source.First
}

func (d choosy) Begin(_ context.Context, first source.First) (source.Position, error) {
	*d.asked = first
	return "", fault.Position(fault.CodePositionLost, "", nil, "the slot has no checkpoint")
}

// A refused setup leaves no intent, by which run would take what is on the server for its
// own half-made start; one that was there before stays.
func TestRefusedSetupLeavesNoIntent(t *testing.T) {
	t.Parallel()
	for _, intended := range []bool{false, true} {
		c := configtest.Load(t)
		c.Delivery = config.ExactlyOnce
		if intended {
			save(t, c, "")
		}
		db := choosy{fake{sourcetest.NewFake(), false}, new(source.First)}
		s := setup{c: c, log: zap.NewNop(), run: db, admin: db}
		if err := s.make(t.Context(), SetupOptions{Start: "snapshot"}); !fault.Is(err, fault.CodePositionLost) {
			t.Fatal(err)
		}
		if want := (source.First{Mode: source.StartSnapshot, Intended: intended, ExactlyOnce: true}); *db.asked != want {
			t.Errorf("asked to begin with %+v, want %+v", *db.asked, want)
		}
		if _, saved, err := ShowCheckpoint(t.Context(), c, zap.NewNop()); err != nil || saved != intended {
			t.Errorf("intended before: %v, after: %v, %v", intended, saved, err)
		}
	}
}

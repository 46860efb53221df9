package ops

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/source/sourcetest"
)

func TestDeleteCheckpoint(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	save(t, c, "here")
	log, observed := logs()
	db := sourcetest.NewFake()

	db.LoseLease(true) // another instance is active
	err := editor(db, c, "moved away", log).DeleteCheckpoint(t.Context(), false)
	if !fault.Is(err, fault.CodeLeaseHeld) || fault.ExitCode(err) != fault.ExitConfig || !strings.Contains(err.Error(), "another") {
		t.Fatalf("with an active instance: %v", err)
	}
	if saved, found, err := ShowCheckpoint(t.Context(), c, zap.NewNop()); !found || err != nil || saved.Position != "here" {
		t.Fatalf("%+v, %v, %v", saved, found, err)
	}
	if observed.Len() != 0 {
		t.Errorf("logged %v", observed.All())
	}

	db.FreeLease()
	if err := editor(db, c, "moved away", log).DeleteCheckpoint(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	if _, found, err := ShowCheckpoint(t.Context(), c, zap.NewNop()); found || err != nil {
		t.Errorf("saved %v, %v", found, err)
	}
	audits := observed.FilterMessage("audit").All()
	if len(audits) != 1 {
		t.Fatalf("%d audit lines", len(audits))
	}
	if f := audits[0].ContextMap(); f["before"] != "here" || f["after"] != "none" || f["action"] != "checkpoint delete" || f["actor"] == "" || f["reason"] != "moved away" || !strings.Contains(f["object"].(string), c.Name) {
		t.Errorf("audit line %v", f)
	}
}

// Deleting parked entries means that their events are never published, so it needs --parked.
func TestDeleteRefusesWhileEventsAreParked(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	saved := checkpoint.Checkpoint{Name: c.Name, Position: "here", Parked: []checkpoint.Parked{{ID: "orders/1"}, {ID: "orders/2"}}, SavedAt: time.Now()}
	if err := components.NewStore(c, zap.NewNop()).Save(t.Context(), saved); err != nil {
		t.Fatal(err)
	}
	log, observed := logs()
	db := sourcetest.NewFake()
	err := editor(db, c, "moved away", log).DeleteCheckpoint(t.Context(), false)
	if f := fault.As(err); f == nil || f.Exit != fault.ExitConfig || !strings.Contains(f.Found, "2 entries") || !strings.Contains(f.Fix, "checkpoint set --to slot") || !strings.Contains(f.Fix, "--parked") {
		t.Fatal(err)
	}
	assertPosition(t, c, "here")
	if err := editor(db, c, "", log).DeleteCheckpoint(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	if f := observed.FilterMessage("audit").All()[0].ContextMap(); f["before"] != "here, 2 entries parked" || f["after"] != "none" {
		t.Errorf("audit line %v", f)
	}
}

func TestLoadRetriesUntilBrokersRespond(t *testing.T) {
	t.Parallel()
	leaderless := errors.New("no leader")
	foreign := fault.Position(fault.CodeForeign, "", nil, "another's")
	for name, c := range map[string]struct {
		store flakyStore
		url   string
		tries int
		want  error
		code  string
		after time.Duration
	}{
		"no failure":       {flakyStore{}, "kafka:checkpoints", 1, nil, "", 0},
		"three failures":   {flakyStore{fails: 3, err: leaderless}, "kafka:checkpoints", 4, nil, "", 3 * command.PollInterval},
		"permanent outage": {flakyStore{fails: 1000, err: leaderless}, "kafka:checkpoints", 41, leaderless, fault.CodeNotReached, command.LoadTimeout},
		"permanent error":  {flakyStore{fails: 1000, err: foreign}, "kafka:checkpoints", 1, foreign, fault.CodeForeign, 0},
		"nothing saved":    {flakyStore{fails: 1000, err: checkpoint.ErrNone}, "kafka:checkpoints", 1, checkpoint.ErrNone, "", 0},
		"a file":           {flakyStore{fails: 1000, err: leaderless}, "file:checkpoint", 1, leaderless, "", 0},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := configtest.Load(t, "OUTBOXD_CHECKPOINT="+c.url)
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				_, err := command.LoadCheckpoint(t.Context(), &c.store, cfg)
				if !errors.Is(err, c.want) || c.code != "" && !fault.Is(err, c.code) || c.store.tries != c.tries || time.Since(began) != c.after {
					t.Errorf("after %v and %d tries: %v", time.Since(began), c.store.tries, err)
				}
			})
		})
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		_, err := command.LoadCheckpoint(ctx, &flakyStore{fails: 1000, err: leaderless}, configtest.Load(t, "OUTBOXD_CHECKPOINT=kafka:checkpoints"))
		if !fault.Is(err, fault.CodeNotReached) || time.Since(began) != time.Second {
			t.Errorf("cancelled command: %v after %v", err, time.Since(began))
		}
	})
}

func TestOpenTransactionIsNotReportedAsAnOutage(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t, "OUTBOXD_CHECKPOINT=kafka:checkpoints")
	synctest.Test(t, func(t *testing.T) {
		_, err := command.LoadCheckpoint(t.Context(), &flakyStore{fails: 1000, err: checkpoint.ErrOpen}, c)
		if f := fault.As(err); f == nil || f.Code != fault.CodeNotReached || !strings.Contains(f.Fix, "OUTBOXD_TRANSACTION_TIMEOUT") {
			t.Errorf("got %#v, want advice about the transaction", f)
		}
	})
}

func TestDeleteDamagedCheckpoint(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	if err := os.WriteFile(c.Checkpoint.Path, []byte("torn"), 0o600); err != nil {
		t.Fatal(err)
	}
	log, observed := logs()
	if err := editor(sourcetest.NewFake(), c, "", log).DeleteCheckpoint(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	if f := observed.All()[0].ContextMap(); f["before"] != "unreadable" {
		t.Errorf("audit line %v", f)
	}
}

func TestForeignCheckpointIsNotDeleted(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	other := *c
	other.Name = "other"
	save(t, &other, "there")
	err := editor(sourcetest.NewFake(), c, "", zap.NewNop()).DeleteCheckpoint(t.Context(), false)
	if !fault.Is(err, fault.CodeForeign) {
		t.Fatal(err)
	}
	if saved, _, err := ShowCheckpoint(t.Context(), &other, zap.NewNop()); err != nil || saved.Position != "there" {
		t.Error(saved, err)
	}
}

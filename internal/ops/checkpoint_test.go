package ops

import (
	"context"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/wiring"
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
	_ = requireFault(t, err, fault.CodeLeaseHeld)
	expect.Equal(t, "exit code", fault.ExitCode(err), fault.ExitConfig)
	expect.Contains(t, "error", err.Error(), "another")
	assertPosition(t, c, "here")
	if observed.Len() != 0 {
		t.Errorf("logged %v", observed.All())
	}

	db.FreeLease()
	if err := editor(db, c, "moved away", log).DeleteCheckpoint(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	_, found := show(t, c)
	expect.Equal(t, "a checkpoint is left", found, false)
	audits := observed.FilterMessage("audit").All()
	if len(audits) != 1 {
		t.Fatalf("%d audit lines", len(audits))
	}
	expectAudit(t, audits[0], map[string]any{
		"action": "checkpoint delete", "before": "here", "after": "none", "reason": "moved away",
	})
	fields := audits[0].ContextMap()
	if fields["actor"] == "" {
		t.Error("the audit line has no actor")
	}
	expect.Contains(t, "audit field object", fields["object"].(string), c.Name)
}

// Deleting parked entries means that their events are never published, so it needs --parked.
func TestDeleteRefusesWhileEventsAreParked(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	saved := checkpoint.Checkpoint{Name: c.Name, Position: "here", Parked: []checkpoint.Parked{{ID: "orders/1"}, {ID: "orders/2"}}, SavedAt: time.Now()}
	if err := wiring.New(c).NewStore(zap.NewNop()).Save(t.Context(), saved); err != nil {
		t.Fatal(err)
	}
	log, observed := logs()
	db := sourcetest.NewFake()
	err := editor(db, c, "moved away", log).DeleteCheckpoint(t.Context(), false)
	refusal := requireFault(t, err, fault.CodeConfig)
	expect.Equal(t, "exit code", refusal.Exit, fault.ExitConfig)
	expect.Contains(t, "finding", refusal.Summary(), "2 entries")
	expect.Contains(t, "fix", refusal.Fix.String(), "checkpoint set --to slot")
	expect.Contains(t, "fix", refusal.Fix.String(), "--parked")
	assertPosition(t, c, "here")
	if err := editor(db, c, "", log).DeleteCheckpoint(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	audit := observed.FilterMessage("audit").All()[0]
	expectAudit(t, audit, map[string]any{"before": "here, 2 entries parked", "after": "none"})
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
				if !errors.Is(err, c.want) {
					t.Errorf("error = %v, want %v", err, c.want)
				}
				if c.code != "" {
					_ = requireFault(t, err, c.code)
				}
				expect.Equal(t, "tries", c.store.tries, c.tries)
				expect.Equal(t, "duration", time.Since(began), c.after)
			})
		})
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		_, err := command.LoadCheckpoint(ctx, &flakyStore{fails: 1000, err: leaderless}, configtest.Load(t, "OUTBOXD_CHECKPOINT=kafka:checkpoints"))
		_ = requireFault(t, err, fault.CodeNotReached)
		expect.Equal(t, "duration of a cancelled command", time.Since(began), time.Second)
	})
}

func TestOpenTransactionIsNotReportedAsAnOutage(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t, "OUTBOXD_CHECKPOINT=kafka:checkpoints")
	synctest.Test(t, func(t *testing.T) {
		_, err := command.LoadCheckpoint(t.Context(), &flakyStore{fails: 1000, err: checkpoint.ErrOpen}, c)
		expect.Contains(t, "fix", requireFault(t, err, fault.CodeNotReached).Fix.String(), "OUTBOXD_TRANSACTION_TIMEOUT")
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
	assertPosition(t, &other, "there")
}

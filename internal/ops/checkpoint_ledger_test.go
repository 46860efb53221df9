package ops

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/evidence/evidencetest"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// ledgerDatabase has the table "t" with the rows 1 and 2.
type ledgerDatabase struct {
	fakeDatabase
	rowsErr, validateErr error
}

func (d ledgerDatabase) CurrentRows(context.Context) (map[string]source.RowSet, error) {
	var rows source.RowSet
	rows.Add([]byte("1"), time.Time{})
	rows.Add([]byte("2"), time.Time{})
	return map[string]source.RowSet{"t": rows}, d.rowsErr
}

func (d ledgerDatabase) ValidatePosition(context.Context, source.Position) error {
	return d.validateErr
}

func TestCommandsRecordGaps(t *testing.T) {
	t.Parallel()
	recorded := evidencetest.Saved("fake:5", nil, nil, evidence.Started{Table: "t"}, evidence.Skipped{Table: "t", ID: []byte("1")}).Ledger
	failure := errors.New("failure")
	type command func(context.Context, Editor) (any, error)
	set := func(to string) command {
		return func(ctx context.Context, e Editor) (any, error) { return e.SetCheckpoint(ctx, to) }
	}
	takeOver := func(ctx context.Context, e Editor) (any, error) { return e.TakeOver(ctx, "7") }
	skip := func(ctx context.Context, e Editor) (any, error) { return e.SkipEvent(ctx, "log:7") }
	for name, c := range map[string]struct {
		position source.Position
		ledger   string
		db       ledgerDatabase
		run      command
		want     string // for the rows 1 to 3
	}{
		"another position":          {"fake:5", recorded, ledgerDatabase{}, set("7"), "skipped,gap,"},
		"the same position":         {"fake:5", recorded, ledgerDatabase{}, set("5"), "skipped,,"},
		"the same invalid position": {"fake:5", recorded, ledgerDatabase{validateErr: failure}, set("5"), "skipped,gap,"},
		"unreadable tables":         {"fake:5", recorded, ledgerDatabase{rowsErr: failure}, set("7"), "skipped,gap,gap"},
		"no ledger":                 {"fake:5", "", ledgerDatabase{}, set("7"), "gap,gap,unverified"},
		"an unfinished recovery":    {"recovery1?x", recorded, ledgerDatabase{}, set("7"), "skipped,gap,"},
		"a skipped log entry":       {"fake:5", recorded, ledgerDatabase{}, skip, "skipped,gap,"},
		"a takeover":                {"", "", ledgerDatabase{}, takeOver, "unverified,unverified,"},
		"a blind second takeover":   {"fake:5", recorded, ledgerDatabase{rowsErr: failure}, takeOver, "skipped,unverified,unverified"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := configtest.Load(t)
			store := wiring.New(cfg).NewStore(zap.NewNop())
			stoppedAt := &checkpoint.Refused{ID: "log:7", Table: "t", Behind: "fake:6"}
			if err := store.Save(t.Context(), checkpoint.Checkpoint{Name: cfg.Name, Position: c.position, Ledger: c.ledger, Refused: stoppedAt}); err != nil {
				t.Fatal(err)
			}
			c.db.Fake = sourcetest.NewFake()
			if _, err := c.run(t.Context(), Editor{Parts: wiring.New(cfg), Log: zap.NewNop(), db: c.db}); err != nil {
				t.Fatal(err)
			}
			saved, err := store.Load(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			state, err := evidence.Load(saved)
			if err != nil {
				t.Fatal(err)
			}
			var kinds []string
			for _, id := range []string{"1", "2", "3"} {
				kinds = append(kinds, string(state.ExcludedAs("t", []byte(id))))
			}
			if got := strings.Join(kinds, ","); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestUnfinishedCommandHasNoCurrentPosition(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	save(t, c, "teardown1?x")
	e := editor(sourcetest.NewFake(), c, "", zap.NewNop())
	_, setErr := e.SetCheckpoint(t.Context(), "current")
	if !fault.Is(setErr, fault.CodeUnfinished) {
		t.Error(setErr)
	}
	assertPosition(t, c, "teardown1?x")
}

func TestCopyCarriesLedgerAndPurgeTime(t *testing.T) {
	t.Parallel()
	from := configtest.Load(t)
	to := configtest.Load(t)
	origin := wiring.New(from).NewStore(zap.NewNop())
	target := wiring.New(to).NewStore(zap.NewNop())
	c := checkpoint.Checkpoint{Name: from.Name, Position: "here", SavedAt: time.Now()}
	note := checkpoint.PurgeNote{At: time.Unix(2, 0).UTC(), Cutoff: time.Unix(1, 0).UTC()}
	withLedger := c
	withLedger.Ledger = "{}"
	// The target has the copy that a version without a ledger would make.
	if err := errors.Join(target.Save(t.Context(), c), origin.Save(t.Context(), withLedger), origin.SavePurgeNote(t.Context(), note)); err != nil {
		t.Fatal(err)
	}
	_, copied, err := editor(sourcetest.NewFake(), from, "", zap.NewNop()).CopyCheckpoint(t.Context(), wiring.New(to), false)
	if err != nil {
		t.Fatal(err)
	}
	expect.Equal(t, "copied", copied, true)
	got, _ := show(t, to)
	expect.Equal(t, "ledger", got.Ledger, "{}")
	purged, err := target.LoadPurgeNote(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	expect.Equal(t, "purge note", purged, note)
}

package check

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/ops/check/poller"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

func TestMeasuredKeyReplacesTheGuess(t *testing.T) {
	t.Parallel()
	table := &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{{Name: "id"}, {Name: "payload"}, {Name: "ref"}, {Name: "partition_key"}}}
	c := configtest.Load(t, "OUTBOXD_TOPIC=t")
	results := report{mappingResult(c, c, table)}
	const found = `public.outbox: id "id", key "id", value "payload", topic t, headers id; not published: ref, partition_key`
	expect.Equal(t, "status", results[0].Status, preflight.StatusWarn)
	expect.Equal(t, "finding", results[0].Found, found)
	expect.Contains(t, "fix", results[0].FixLines()[0], "OUTBOXD_COLUMN_AGGREGATE_ID=partition_key")

	settled := configtest.Load(t, "OUTBOXD_TOPIC=t", "OUTBOXD_COLUMN_AGGREGATE_ID=ref")
	results.addPoller(c, []*source.Table{table}, poller.Report{Settled: map[string]*config.Config{"public.outbox": settled}})
	expect.Equal(t, "results", len(results), 1)
	expect.Equal(t, "finding after a comparison", results[0].Found, found)
	expect.Equal(t, "fixes after a comparison", len(results[0].FixLines()), 0)
}

// Later, a missing topic may have been deleted, and creating it would let new events overtake the lost ones.
func TestOnlyAKnownFirstStartIsToldToCreateEveryTopic(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		position source.Position
		err      error
		want     bool
	}{
		"no checkpoint": {"", checkpoint.ErrNone, true},
		"a position":    {"pg1?lsn=1", nil, false},
		"unreadable":    {"", context.DeadlineExceeded, false},
	} {
		load := func() (checkpoint.Checkpoint, error) { return checkpoint.Checkpoint{Position: c.position}, c.err }
		r := missingTopicResults(t.Context(), wiring.New(configtest.Load(t)), "outbox.event.order", load)[0]
		expect.Equal(t, name, strings.Contains(r.Fix.String(), "OUTBOXD_KAFKA_CREATE_TOPICS"), c.want)
	}
}

func save(t *testing.T, c *config.Config, pos source.Position) {
	t.Helper()
	saved := checkpoint.Checkpoint{Name: c.Name, Position: pos, SavedAt: time.Now()}
	if err := wiring.New(c).NewStore(zap.NewNop()).Save(t.Context(), saved); err != nil {
		t.Fatal(err)
	}
}

// busyStore has its checkpoint in an open transaction for some loads.
type busyStore struct {
	checkpoint.Store
	loads int
}

func (s *busyStore) Load(context.Context) (checkpoint.Checkpoint, error) {
	if s.loads == 0 {
		return checkpoint.Checkpoint{Position: "here"}, nil
	}
	s.loads--
	return checkpoint.Checkpoint{}, fmt.Errorf("read: %w", checkpoint.ErrOpen)
}

func checkOnlyStore(t *testing.T, c *config.Config) []preflight.Result {
	t.Helper()
	store := wiring.New(c).NewStore(zap.NewNop())
	defer store.Close()
	return checkStore(t.Context(), wiring.New(c), readStore(t.Context(), c, store), nil, nil)
}

func TestCheckReportsStoreContents(t *testing.T) {
	t.Parallel()
	expectResults := func(c *config.Config, want ...string) {
		t.Helper()
		var got []string
		for _, r := range checkOnlyStore(t, c) {
			got = append(got, fmt.Sprintf("%s %s %s", r.Status, r.ID, r.Found))
		}
		if len(got) != len(want) {
			t.Errorf("%q, want %q", got, want)
			return
		}
		for i := range want {
			for part := range strings.SplitSeq(want[i], "…") {
				if !strings.Contains(got[i], part) {
					t.Errorf("%q lacks %q", got[i], part)
				}
			}
		}
	}
	c := configtest.Load(t, "OUTBOXD_START=now")
	expectResults(c, "OK checkpoint.writable", "OK checkpoint.place none…OUTBOXD_START=now")
	save(t, c, "")
	expectResults(c, "OK checkpoint.writable", "OK checkpoint.place none")
	save(t, c, "here")
	expectResults(c, "OK checkpoint.writable", "OK checkpoint.place position here, saved at ")
	if err := os.WriteFile(c.Checkpoint.Path, []byte("torn"), 0o600); err != nil {
		t.Fatal(err)
	}
	expectResults(c, "OK checkpoint.writable", "FAIL checkpoint.place checkpoint_unreadable")
	c.Checkpoint.Path = filepath.Join(t.TempDir(), "absent", "checkpoint")
	expectResults(c, "FAIL checkpoint.writable…absent")
	if r := checkOnlyStore(t, c); len(r[0].FixLines()) != 1 {
		t.Errorf("%+v", r)
	}
	expectResults(configtest.Load(t, "OUTBOXD_CHECKPOINT=kafka:checkpoints"), "FAIL kafka.checkpoint_topic…127.0.0.1:1")
}

// With exactly-once delivery, the checkpoint is in an open transaction briefly at each commit, and for longer after a
// crash. Neither makes check fail.
func TestCheckWaitsForATransaction(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	for fails, want := range map[int]preflight.Status{0: preflight.StatusOK, 3: preflight.StatusOK, 1000: preflight.StatusWarn} {
		synctest.Test(t, func(t *testing.T) {
			s := &busyStore{loads: fails}
			state := storeState{store: s}
			state.saved, state.loadErr = command.LoadCommitted(t.Context(), s)
			results := checkCheckpoint(t.Context(), wiring.New(c), state, nil, nil)
			when := fmt.Sprintf("open %d times: ", fails)
			if len(results) != 1 {
				t.Fatalf("%sresults = %+v, want one", when, results)
			}
			expect.Equal(t, when+"status", results[0].Status, want)
			expect.Equal(t, when+"has one fix", len(results[0].FixLines()) == 1, want == preflight.StatusWarn)
		})
	}
}

// Every failure has a fix, whether nothing listens or another protocol does.
func TestCheckAlwaysNamesAFix(t *testing.T) {
	t.Parallel()
	stranger, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer stranger.Close()
	go func() {
		for {
			conn, err := stranger.Accept()
			if err != nil {
				return
			}
			_, _ = conn.Write([]byte("SSH-2.0-OpenSSH\r\n"))
			_ = conn.Close()
		}
	}()
	for _, address := range []string{"127.0.0.1:1", stranger.Addr().String()} {
		for _, scheme := range []string{"postgres", "mysql"} {
			c := configtest.Load(t, "OUTBOXD_SOURCE_URL="+scheme+"://relay@"+address+"/shop", "OUTBOXD_KAFKA_BROKERS="+address, "OUTBOXD_CHECKPOINT=kafka:checkpoints")
			results, err := Run(t.Context(), wiring.New(c), false, zap.NewNop())
			if err != nil {
				t.Fatal(err)
			}
			if len(results) != 2 {
				t.Fatalf("results = %+v, want one for each server", results)
			}
			for _, r := range results {
				check := fmt.Sprintf("%s at %s, %s: ", scheme, address, r.ID)
				expect.Equal(t, check+"status", r.Status, preflight.StatusFail)
				if strings.ContainsAny(r.Found, "\n\t") {
					t.Errorf("%sfinding %q has a newline or a tab", check, r.Found)
				}
				if len(r.FixLines()) != 1 {
					t.Errorf("%sfixes = %q, want one", check, r.Fix)
					continue
				}
				expect.Contains(t, check+"fix", r.FixLines()[0], "OUTBOXD_")
			}
		}
	}
}

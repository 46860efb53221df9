package e2e

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// VerifyOutput is the output of `outboxd verify --json`.
type VerifyOutput struct {
	Report struct {
		Events, Records, Matched int
		Counts                   map[string]int
		CaughtUp                 bool
		OpenTransactions         []string
	}
	Examples []struct {
		Kind, Topic, ID string
		Offset          int64
	}
}

// Verify runs `outboxd verify --json`, requires the exit code want, and returns the parsed output.
func (f *Fixture) Verify(want int, args ...string) (result VerifyOutput) {
	f.T.Helper()
	return f.ParseVerifyOutput(f.Run(want, append([]string{"verify", "--json"}, args...)...))
}

func (f *Fixture) ParseVerifyOutput(text string) (result VerifyOutput) {
	f.T.Helper()
	if err := json.Unmarshal([]byte(text), &result); err != nil {
		f.T.Fatalf("verify printed %q: %v", text, err)
	}
	return result
}

func (result VerifyOutput) RequireCounts(t *testing.T, what string, counts map[string]int) {
	t.Helper()
	kinds := []string{"missing", "undecided", "repeated", "out_of_order", "altered", "pending", "expired", "parked", "refused"}
	for _, kind := range slices.AppendSeq(kinds, maps.Keys(counts)) {
		if result.Report.Counts[kind] != counts[kind] {
			t.Errorf("%s: %d %s, want %d: %+v", what, result.Report.Counts[kind], kind, counts[kind], result)
		}
	}
}

// Republish produces a copy of r, modified by change if that is not nil. If opts are given, they must include a
// transactional ID, and the transaction is left open.
func Republish(t *testing.T, r checker.Record, change func(*kgo.Record), opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(harness.Brokers(t)...), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.TransactionTimeout(harness.Patience))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	record := &kgo.Record{Topic: r.Topic, Partition: r.Partition, Key: r.Key, Value: r.Value}
	for _, h := range r.Headers {
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: h.Name, Value: h.Value})
	}
	if change != nil {
		change(record)
	}
	if len(opts) > 0 {
		if err := client.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
	}
	if err := client.ProduceSync(t.Context(), record).FirstErr(); err != nil {
		t.Fatal(err)
	}
	return client
}

type ReplayResult struct {
	StartedAt                  time.Time
	Selected, Replayable, Sent int
	NotFound, NotSent          []string
	Held                       []struct {
		Reason string
		Rows   int
	}
}

// RequireReplay runs a replay and checks its exit code, how many events it sends, and how many it holds back by reason.
func (f *Fixture) RequireReplay(exit, sent int, held map[string]int, args ...string) (r ReplayResult) {
	f.T.Helper()
	p := f.RunProcess(exit, append([]string{"replay", "--yes", "--json"}, args...)...)
	if err := json.Unmarshal([]byte(p.Stdout()), &r); err != nil {
		f.T.Fatalf("replay %q: %v\n%s", args, err, p.Log())
	}
	got := map[string]int{}
	for _, h := range r.Held {
		got[h.Reason] = h.Rows
	}
	if r.Sent != sent || !maps.Equal(got, held) {
		f.T.Errorf("replay %q sent %d and held back %v, want %d and %v", args, r.Sent, got, sent, held)
	}
	if !slices.Contains(args, "--dry-run") && strings.Count(p.Log(), `"audit"`) != 1 {
		f.T.Errorf("replay %q did not log exactly one audit line:\n%s", args, p.Log())
	}
	return r
}

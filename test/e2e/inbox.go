package e2e

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
)

// ConsumeWithInbox passes every record through the manual's inbox. It returns, by key, the field seq of each payload
// that a consumer would apply.
func (f *Fixture) ConsumeWithInbox() map[string][]int {
	f.T.Helper()
	dialect := 1
	if f.IsPostgres() {
		dialect = 0
	}
	create, insert, _ := strings.Cut(CodeBlocks(f.T, "events/consuming.md", "Deduplication", "sql")[dialect], ";\n")
	f.Exec("DROP TABLE IF EXISTS inbox")
	f.Exec(create)
	tx, err := f.DB.SQL().BeginTx(f.T.Context(), nil)
	require.NoError(f.T, "begin", err)
	defer func() { _ = tx.Rollback() }()

	applied := map[string][]int{}
	for _, r := range harness.RecordsAt(f.T, f.Level, f.Topics...) {
		result, err := tx.ExecContext(f.T.Context(), insert, EventID(r))
		require.NoError(f.T, "insert into the inbox", err)
		if n, _ := result.RowsAffected(); n > 0 {
			applied[string(r.Key)] = append(applied[string(r.Key)], f.seqOf(r.Value))
		}
	}
	return applied
}

func (f *Fixture) seqOf(payload []byte) int {
	f.T.Helper()
	var fields struct{ Seq int }
	require.NoError(f.T, "decode a payload", json.Unmarshal(payload, &fields))
	return fields.Seq
}

// RequireConsumed waits for the table's events, and requires that a consumer with the manual's inbox applies each of
// them once and in order. It may apply others too, whose rows are gone. Each key's field seq must increase.
func (f *Fixture) RequireConsumed() {
	f.T.Helper()
	events := f.CommittedEvents()
	var absent []string // their ids
	defer func() {
		if len(absent) > 0 {
			f.T.Logf("Kafka lacks the events of the rows %q", absent)
		}
	}()
	harness.Eventually(f.T, "Kafka has every event of the table", func() bool {
		published := map[int]bool{}
		for _, r := range harness.RecordsAt(f.T, f.Level, f.Topics...) {
			published[f.seqOf(r.Value)] = true
		}
		absent = nil
		for _, e := range events {
			if !published[f.seqOf(e.Value)] {
				absent = append(absent, string(e.ID))
			}
		}
		return len(absent) == 0
	})

	applied := f.ConsumeWithInbox()
	for key, numbers := range applied {
		if !slices.IsSorted(numbers) || len(slices.Compact(slices.Clone(numbers))) < len(numbers) {
			f.T.Errorf("the consumer applies the events of %q twice or out of order: %v", key, numbers)
		}
	}
	var discarded []int
	for _, e := range events {
		if seq := f.seqOf(e.Value); !slices.Contains(applied[string(e.Key)], seq) {
			discarded = append(discarded, seq)
		}
	}
	if len(discarded) > 0 {
		f.T.Errorf("the consumer discards %d new events: %v", len(discarded), discarded)
	}
}

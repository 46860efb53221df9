package evidence

import (
	"encoding/json"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/release/storedtest"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// proofOfRelease returns a proof for the checkpoint file that a release has saved on Postgres in a scenario.
func proofOfRelease(t *testing.T, version, scenario string) (*Proof, storedtest.Facts) {
	t.Helper()
	f := storedtest.Find(t, version+"/"+scenario+"/postgres,file")
	var stored struct {
		Ledger, Tally string
		Skipped       []checkpoint.Skipped
	}
	require.NoError(t, "parse the file", json.Unmarshal([]byte(f.Files[storedtest.CheckpointFile]), &stored))
	saved := checkpoint.Checkpoint{Ledger: stored.Ledger, Tally: stored.Tally, Skipped: stored.Skipped}
	state, err := Load(saved)
	require.NoError(t, "load", err)
	return newProof(saved, state, nil), f.Facts
}

func TestSkipOfRelease010IsAnExclusion(t *testing.T) {
	t.Parallel()
	p, facts := proofOfRelease(t, "0.1.0/excluded/postgres,file")
	expect.Equal(t, "the exclusion", p.state.ExcludedAs(facts.Table, []byte(facts.Skipped[0])), ReasonSkipped)
}

// Release 0.5.0 has also listed rows that nobody updated. Nothing tells them apart, so no operator is asked to vouch.
func TestAlteredRowOfRelease050IsKeptUntilItIsReplayed(t *testing.T) {
	t.Parallel()
	p, facts := proofOfRelease(t, "0.5.0", "excluded")
	table, row := &source.Table{Schema: "public", Name: "outbox"}, &database.Candidate{ID: []byte(facts.Altered[0])}
	expect.Equal(t, "without a record", p.ObjectionToPurging(&Losses{}, table, row, Sighting{Record: MayBeGone}), Objection{Reason: ReasonAltered})
	expect.Equal(t, "after a replay", p.ObjectionToPurging(&Losses{}, table, row, Sighting{Record: Present}), Objection{})
}

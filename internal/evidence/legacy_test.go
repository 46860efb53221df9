package evidence

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/release/storedtest"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// proofOfRelease returns a proof for the checkpoint file of a stored fixture.
func proofOfRelease(t *testing.T, fixture string) (*Proof, storedtest.Facts) {
	t.Helper()
	f := storedtest.Find(t, fixture)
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
	p, facts := proofOfRelease(t, "0.5.0/excluded/mysql,file")
	schema, name, _ := strings.Cut(facts.Table, ".")
	table, row := &source.Table{Schema: schema, Name: name}, &database.Candidate{ID: []byte(facts.Altered[0])}
	expect.Equal(t, "without a record", p.ObjectionToPurging(&Losses{}, table, row, Sighting{Record: MayBeGone}), Objection{Reason: ReasonAltered})
	expect.Equal(t, "after a replay", p.ObjectionToPurging(&Losses{}, table, row, Sighting{Record: Present}), Objection{})
}

// The fixture's baseline has the rows 1 to 3, and its tally 4 to 6.
func TestStoredBaselineCountsTheEarlierRows(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"0.4.0", "0.8.0"} {
		p, facts := proofOfRelease(t, version+"/baseline/postgres,file")
		joined := p.state.tally.WithBaseline()
		expect.Equal(t, version+": rows read", p.state.RowsRead(facts.Table), 3)
		expect.Equal(t, version+": rows with the baseline", joined.Bounds(facts.Table).Count, 6)
	}
}

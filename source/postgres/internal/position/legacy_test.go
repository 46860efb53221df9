package position

import (
	"slices"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/release/storedtest"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

func TestOnlyRelease010HasNotValidatedItsPosition(t *testing.T) {
	t.Parallel()
	for version, want := range map[string]bool{"0.1.0": false, "0.2.0": true} {
		p, err := Parse(source.Position(storedtest.Find(t, version+"/excluded/postgres,file").Facts.Position))
		require.NoError(t, "parse", err)
		expect.Equal(t, version+" has validated it", p.WasValidated(), want)
	}
}

func TestPositionWithoutAFingerprintCoversTheConfiguredTables(t *testing.T) {
	t.Parallel()
	configured := []pgsql.Table{{Schema: "public", Name: "outbox"}}
	if got := releasedPositions["pg1-without-marks"].Tables(configured); !slices.Equal(got, configured) {
		t.Errorf("it covers %v, want %v", got, configured)
	}
}

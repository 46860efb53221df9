package teardown

import (
	"encoding/json"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/release/storedtest"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
)

func TestIntentOfEachReleaseNamesTheLastPosition(t *testing.T) {
	t.Parallel()
	intents := 0
	for _, f := range storedtest.All(t) {
		if f.Scenario != "teardown" {
			continue
		}
		intents++
		var saved struct{ Position source.Position }
		_, value := f.Checkpoints[len(f.Checkpoints)-1].Bytes()
		require.NoError(t, f.String(), json.Unmarshal(value, &saved))
		expect.Equal(t, f.String()+": the kind", saved.Position.Kind(), source.TeardownKind)
		expect.Equal(t, f.String()+": the last position", string(lastPosition(saved.Position)), f.Facts.Earlier)
	}
	expect.AtLeast(t, "intents", intents, 1)
}

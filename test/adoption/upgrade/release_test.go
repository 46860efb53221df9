// Package upgrade hands a running connector from the latest release's binary to the current one and back, on real
// servers, and checks that no event is lost or reordered. It also records what that release stores. See
// docs/reference/compatibility.md.
package upgrade

import (
	"sync"
	"testing"

	"github.com/outboxd/outboxd/internal/base/release"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

var buildRelease = sync.OnceValues(func() (string, error) { return harness.BuildRelease(release.Latest().Commit) })

// binaries returns the paths of the latest release's binary and of the one under test.
func binaries(t testing.TB) (released, current string) {
	t.Helper()
	released, err := buildRelease()
	require.NoError(t, "build the release", err)
	return released, harness.BinaryPath(t)
}

// Package upgrade hands a running connector from a released binary to the current one and back,
// on real servers, and checks that no event is lost or reordered. See docs/reference/compatibility.md.
package upgrade

import (
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/outboxd/outboxd/internal/base/release"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// The versions that a test of one stored format applies to. The other tests run against allReleases.
var (
	withoutLedger       = []string{"0.1.0"}
	withLedgerOnly      = []string{"0.2.0"} // no tally
	withTally           = since("0.3.0")    // and all else that stored_state_test.go lists
	withPurgeCutoff     = since("0.4.0")    // and a Postgres position's message prefix and column hashes
	withAlteredRows     = since("0.5.0")    // and the note of a deleted checkpoint
	withAlteredRowsOnly = []string{"0.5.0"} // no periods
	withPeriods         = since("0.6.0")
	withLossNote        = since("0.7.0")
	withFalseLosses     = []string{"0.7.0"} // it stores expired records as lost after a topic has got more partitions
	withoutColumnLists  = []string{"0.1.0", "0.2.0"}
)

// releaseBuilds has a function for each version that returns the path of its binary.
var releaseBuilds = func() map[string]func() (string, error) {
	builds := map[string]func() (string, error){}
	for _, r := range release.All() {
		builds[r.Version] = sync.OnceValues(func() (string, error) { return harness.BuildRelease(r.Commit) })
	}
	return builds
}()

var allReleases = slices.Sorted(maps.Keys(releaseBuilds))

// since returns a release and all later ones.
func since(version string) []string { return allReleases[slices.Index(allReleases, version):] }

// binaries returns the paths of a release's binary and of the one under test.
func binaries(t testing.TB, version string) (released, current string) {
	t.Helper()
	build, listed := releaseBuilds[version]
	if !listed {
		t.Fatalf("%s is not in releases.txt", version)
	}
	released, err := build()
	if err != nil {
		t.Fatal(err)
	}
	return released, harness.BinaryPath(t)
}

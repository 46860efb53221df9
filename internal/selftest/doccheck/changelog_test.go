package doccheck

import (
	"regexp"
	"slices"
	"testing"

	"github.com/outboxd/outboxd/internal/base/release"
)

func TestChangelogHasASectionForEachRelease(t *testing.T) {
	t.Parallel()
	want := []string{"## Unreleased"}
	for _, r := range slices.Backward(release.All()) {
		want = append(want, "## "+r.Version)
	}
	got := regexp.MustCompile(`(?m)^## .*`).FindAllString(readFile(t, "CHANGELOG.md"), -1)
	if !slices.Equal(got, want) {
		t.Errorf("CHANGELOG.md has the sections %q, but releases.txt calls for %q", got, want)
	}
}

package upgrade

import (
	"os"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/release"
	"github.com/outboxd/outboxd/internal/selftest/doccheck"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The release's messages link to the manual on the main branch, and its users cannot get corrected ones.
func TestPagesThatTheReleaseCitesExist(t *testing.T) {
	t.Parallel()
	const repository = "../../.."
	citations := harness.Output(t, "git", "-C", repository, "grep", "-h", "-F", ".md", release.Latest().Commit, "--",
		"*.go", "cmd/outboxd/help_topics.txt", "deploy/prometheus/rules.yml", "deploy/systemd", ":!*_test.go", ":!test")
	expect.Contains(t, "the release's citations", citations, "cmdline.Manual(")
	for _, problem := range doccheck.BrokenLinks(os.DirFS(repository), "release.go", citations) {
		t.Error(problem)
	}
}

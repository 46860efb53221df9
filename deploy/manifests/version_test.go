package manifests

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// newRepository returns a function that prepares shell commands for a scratch repository with one commit.
// They can call commit, release VERSION, and the scripts in deploy/release.
func newRepository(t *testing.T) (shell func(commands string) *exec.Cmd) {
	t.Helper()
	const functions = `
		commit() { git add -A; git -c user.name=test -c user.email=test@example.com commit -qm change; }
		release() {
			echo "$1 $(git rev-parse HEAD)" >>internal/base/release/releases.txt
			echo >"internal/base/release/storedtest/testdata/$1.jsonl"
			echo >>CHANGELOG.md
			commit
		}
	`
	scripts, err := filepath.Abs("../release")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	shell = func(commands string) *exec.Cmd {
		cmd := exec.Command("sh", "-ec", functions+commands)
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + scripts + ":" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1"}
		return cmd
	}
	runCleanly(t, shell("git init -qb main; mkdir -p internal/base/release/storedtest/testdata; echo >file; commit"))
	return shell
}

func TestReleaseNotesNeedAListedAndTaggedRelease(t *testing.T) {
	shell := newRepository(t)
	for _, step := range []struct{ change, notes, refusal string }{
		{change: "release 1.0.0; git tag v1.0.0", refusal: "says nothing about 1.0.0"},
		{change: `printf '# Changelog\nsteps\n## Unreleased\nnext\n## 1.1.0\n### Added\nnew\n## 1.0.0\nold\n' >CHANGELOG.md; release 1.1.0`, refusal: "the tag v1.1.0"},
		{change: "git tag v1.1.1", refusal: "the tag v1.1.0"},
		{change: "git tag v1.1.0", notes: "steps\n### Added\nnew\n"},
		{change: "echo >>file", refusal: "not a release"},
		{change: "commit; git tag v1.2.0", refusal: "not a release"},
	} {
		runCleanly(t, shell(step.change))
		var stderr strings.Builder
		cmd := shell("notes")
		cmd.Stderr = &stderr
		notes, err := cmd.Output()
		refused, wantRefused := err != nil, step.refusal != ""
		if refused != wantRefused || string(notes) != step.notes || !strings.Contains(stderr.String(), step.refusal) {
			t.Errorf("%+v: got the notes %q and %v: %s", step, notes, err, &stderr)
		}
	}
}

func TestChartHasTheLatestReleasesVersion(t *testing.T) {
	releases := strings.Fields(readFile(t, "../../internal/base/release/releases.txt"))
	latest := releases[len(releases)-2]
	if chart := readFile(t, "../helm/outboxd/Chart.yaml"); !strings.Contains(chart, "\nversion: "+latest+"\n") {
		t.Errorf("the chart does not have the version %s:\n%s", latest, chart)
	}
}

func TestDistVersionsFollowHistory(t *testing.T) {
	shell := newRepository(t)
	previous := "0"
	for _, step := range []struct{ change, want string }{
		{"release 1.2.3-rc.1", "1.2.3-rc.1"},
		{"release 1.2.3", "1.2.3"},
		{"echo >>file", "1.2.3+0.dirty"},
		{"commit; git tag v9.9.9", "1.2.3+2.gHASH"},
		{"echo >>file", "1.2.3+2.gHASH.dirty"},
		{"release 1.3.0", "1.3.0+1.gHASH"}, // its commit also changes the file
		{`git clone -q --depth 1 "file://$PWD" shallow; cd shallow`, "1.3.0+dev"},
		{"rm -rf shallow; release 1.4.0; rm -rf .git", "1.4.0+dev"},
	} {
		version := strings.TrimSpace(string(runCleanly(t, shell(step.change+"; version"))))
		if got := regexp.MustCompile(`\.g[0-9a-f]+`).ReplaceAllString(version, ".gHASH"); got != step.want {
			t.Errorf("after %q: version = %s, want %s", step.change, got, step.want)
		}
		version = strings.Replace(version, "-", "~", 1) // as goreleaser writes a prerelease in a package
		if err := exec.Command("dpkg", "--compare-versions", previous, "lt", version).Run(); err != nil {
			t.Errorf("dpkg does not sort %s before %s: %v", previous, version, err)
		}
		previous = version
	}
}

package manifests

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestDistVersionsFollowHistory(t *testing.T) {
	script, err := filepath.Abs("../release/version")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	previous := "0"
	for _, step := range []struct{ change, want string }{
		{"git init -qb main; echo >file; git add file; commit", "0.0.0+1.gHASH"},
		{"echo >>file", "0.0.0+1.gHASH.dirty"},
		{"commit; git tag unrelated", "0.0.0+2.gHASH"},
		{"commit; git tag v1.2.3-rc.1", "1.2.3-rc.1"},
		{"commit; git tag v1.2.3", "1.2.3"},
		{"echo >>file", "1.2.3+0.dirty"},
		{"commit", "1.2.3+1.gHASH"},
		{"echo >>file", "1.2.3+1.gHASH.dirty"},
	} {
		const commit = "commit() { git -c user.name=test -c user.email=test@example.com commit -qam change --allow-empty; }; "
		cmd := exec.Command("sh", "-ec", commit+step.change+`; "$0"`, script)
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1"}
		version := strings.TrimSpace(string(runCleanly(t, cmd)))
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

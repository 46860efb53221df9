package release

import (
	"regexp"
	"testing"
)

// The scripts that read the list accept nothing else. They would ignore a last line without a newline.
func TestEachLineIsAVersionAndACommit(t *testing.T) {
	t.Parallel()
	if !regexp.MustCompile(`^(\d+\.\d+\.\d+(-[a-z0-9.]+)? [0-9a-f]{40}\n)+$`).MatchString(list) {
		t.Errorf("each line of releases.txt must be a version, a space and a full commit hash:\n%s", list)
	}
}

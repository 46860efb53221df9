// Package release lists the released versions of outboxd.
//
// Each line of releases.txt is a version and its commit, oldest first. The scripts in deploy/release and .ci/apidiff
// read the same file. CONTRIBUTING.md describes how to add a release.
package release

import (
	_ "embed"
	"strings"
)

//go:embed releases.txt
var list string

// Release is a version, such as 1.2.3, and the full hash of its commit.
type Release struct{ Version, Commit string }

// All returns the releases, oldest first.
func All() []Release {
	var all []Release
	for line := range strings.Lines(list) {
		version, commit, _ := strings.Cut(strings.TrimSpace(line), " ")
		all = append(all, Release{version, commit})
	}
	return all
}

// Latest returns the newest release.
func Latest() Release {
	all := All()
	return all[len(all)-1]
}

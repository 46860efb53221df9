package manifests

import (
	"os"
	"testing"

	"sigs.k8s.io/yaml"
)

// goreleaser ignores the release notes file if its changelog is disabled.
func TestReleaseNotesAreEnabled(t *testing.T) {
	document, err := os.ReadFile("../../.goreleaser.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var release struct {
		Changelog struct {
			Disable any `json:"disable"`
		} `json:"changelog"`
	}
	if err := yaml.Unmarshal(document, &release); err != nil || release.Changelog.Disable != nil {
		t.Errorf("changelog.disable is %v: %v", release.Changelog.Disable, err)
	}
}

package doccheck

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// mentionExtensions select the files that are searched for pageMention. Scripts have no extension.
var mentionExtensions = []string{"", ".go", ".yml", ".yaml", ".json", ".html", ".js", ".sh", ".service", ".md"}

//test:tier norace
func TestLinksResolve(t *testing.T) {
	t.Parallel()
	for _, name := range repositoryFiles(t) {
		if !slices.Contains(mentionExtensions, path.Ext(name)) || path.Dir(name) == "internal/selftest/doccheck" {
			continue
		}
		for _, problem := range BrokenLinks(repository, name, readFile(t, name)) {
			t.Errorf("%s: %s", name, problem)
		}
	}
}

func TestBrokenLinksAreDetected(t *testing.T) {
	t.Parallel()
	files := fstest.MapFS{
		"README.md": {Data: []byte("# Top\n")},
		"docs/a.md": {Data: []byte("# A\n## `position_lost`, again?\n## Limits\n## Limits\n```sh\n# comment\n```\n")},

		"docs/operate/c.md": {Data: []byte("# C\n<a id=\"old\"></a>\n\n## New\n")},
	}
	for _, c := range []struct {
		file, text string
		broken     int
	}{
		{"docs/a.md", "[x](#position_lost-again) [x](a.md#limits-1) [x](../README.md#top) [x](../docs/) [x](https://example.com/b.md)", 0},
		{"docs/a.md", "`[x](b.md)`\n```\n[x](b.md)\n```\n", 0},
		{"docs/a.md", "[x](b.md) ![x](b.png) [x](b.md \"title\")\n[x]: b.md\n", 4},
		{"docs/a.md", "[x](#comment) [x](#limits-2) [x](../README.md#limits)", 3},
		{"README.md", `<img src="b.png"> <a href="docs/a.md#limits">`, 1},
		{"README.md", "[x](docs/b.md)", 1},
		{"cmd/main.go", `m[k](b.md) // See docs/a.md#limits.`, 0},
		{"cmd/main.go", `"See docs/b.md and docs/a.md#gone."`, 2},
		{"cmd/main.go", `Manual("operate/c.md#old"), Manual("operate/c.md#new")`, 0},
		{"cmd/main.go", `Manual("operate/c.md#gone"), Manual("operate/d.md")`, 2},
	} {
		if got := BrokenLinks(files, c.file, c.text); len(got) != c.broken {
			t.Errorf("BrokenLinks(%s, %q) = %q, want %d problems", c.file, c.text, got, c.broken)
		}
	}
}

func TestDocumentedMakeTargetsExist(t *testing.T) {
	t.Parallel()
	makefile := readFile(t, "Makefile")
	nightlyParts := strings.Fields(regexp.MustCompile(`NIGHTLY_PARTS := .*`).FindString(makefile)) // they share one rule
	command := regexp.MustCompile("(?m)(?:^|`)make ([a-z-]+)")
	for _, name := range repositoryFiles(t) {
		if path.Ext(name) != ".md" {
			continue
		}
		for _, m := range command.FindAllStringSubmatch(readFile(t, name), -1) {
			if !strings.Contains(makefile, "\n"+m[1]+":") && !slices.Contains(nightlyParts, m[1]) {
				t.Errorf("%s: the Makefile has no target %s", name, m[1])
			}
		}
	}
}

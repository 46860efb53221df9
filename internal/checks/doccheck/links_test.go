package doccheck

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

var (
	codeFence  = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	codeSpan   = regexp.MustCompile("`[^`\n]*`")
	heading    = regexp.MustCompile(`(?m)^#+ +(.*)$`)
	linkTarget = regexp.MustCompile(`\]\(([^)\s]+)[^)]*\)|(?m)^\[[^\]]+\]: +(\S+)`)
	urlScheme  = regexp.MustCompile(`^[a-z]+:`)
	nonAnchor  = regexp.MustCompile(`[^\pL\pN_ -]`)
	// pageMention matches a path from the repository root to a page of the manual.
	pageMention = regexp.MustCompile(`\bdocs/[\w/-]+\.md(#[\w-]+)?`)
)

// mentionExtensions select the files that are searched for pageMention. Scripts have no extension.
var mentionExtensions = []string{"", ".go", ".yml", ".yaml", ".json", ".html", ".js", ".sh", ".service", ".md"}

func TestLinksResolve(t *testing.T) {
	t.Parallel()
	for _, name := range repositoryFiles(t) {
		if !slices.Contains(mentionExtensions, path.Ext(name)) || path.Dir(name) == "internal/checks/doccheck" {
			continue
		}
		for _, problem := range brokenLinks(repository, name, readFile(t, name)) {
			t.Errorf("%s: %s", name, problem)
		}
	}
}

func TestBrokenLinksAreDetected(t *testing.T) {
	t.Parallel()
	files := fstest.MapFS{
		"README.md": {Data: []byte("# Top\n")},
		"docs/a.md": {Data: []byte("# A\n## `position_lost`, again?\n## Limits\n## Limits\n```sh\n# comment\n```\n")},
	}
	for _, c := range []struct {
		file, text string
		broken     int
	}{
		{"docs/a.md", "[x](#position_lost-again) [x](a.md#limits-1) [x](../README.md#top) [x](../docs/) [x](https://example.com/b.md)", 0},
		{"docs/a.md", "`[x](b.md)`\n```\n[x](b.md)\n```\n", 0},
		{"docs/a.md", "[x](b.md) ![x](b.png) [x](b.md \"title\")\n[x]: b.md\n", 4},
		{"docs/a.md", "[x](#comment) [x](#limits-2) [x](../README.md#limits)", 3},
		{"README.md", "[x](docs/b.md)", 1},
		{"cmd/main.go", `m[k](b.md) // See docs/a.md#limits.`, 0},
		{"cmd/main.go", `"See docs/b.md and docs/a.md#gone."`, 2},
	} {
		if got := brokenLinks(files, c.file, c.text); len(got) != c.broken {
			t.Errorf("brokenLinks(%s, %q) = %q, want %d problems", c.file, c.text, got, c.broken)
		}
	}
}

func TestDocumentedMakeTargetsExist(t *testing.T) {
	t.Parallel()
	makefile := readFile(t, "Makefile")
	command := regexp.MustCompile("(?m)(?:^|`)make ([a-z-]+)")
	for _, name := range repositoryFiles(t) {
		if path.Ext(name) != ".md" {
			continue
		}
		for _, m := range command.FindAllStringSubmatch(readFile(t, name), -1) {
			if !strings.Contains(makefile, "\n"+m[1]+":") {
				t.Errorf("%s: the Makefile has no target %s", name, m[1])
			}
		}
	}
}

// brokenLinks describes each reference in the text of a file that does not resolve in fsys.
// It checks the relative links of Markdown files, and mentions of manual pages in any file.
func brokenLinks(fsys fs.FS, name, text string) (problems []string) {
	var targets []string
	if path.Ext(name) == ".md" {
		prose := codeSpan.ReplaceAllString(codeFence.ReplaceAllString(text, ""), "")
		for _, m := range linkTarget.FindAllStringSubmatch(prose, -1) {
			switch target := m[1] + m[2]; {
			case strings.HasPrefix(target, "#"):
				targets = append(targets, name+target)
			case !urlScheme.MatchString(target):
				targets = append(targets, path.Join(path.Dir(name), target))
			}
		}
		text = linkTarget.ReplaceAllString(text, "")
	}
	targets = append(targets, pageMention.FindAllString(text, -1)...)
	for _, target := range targets {
		file, anchor, _ := strings.Cut(target, "#")
		if _, err := fs.Stat(fsys, file); err != nil {
			problems = append(problems, file+" does not exist")
		} else if anchor != "" && path.Ext(file) == ".md" {
			page, err := fs.ReadFile(fsys, file)
			if err != nil || !anchors(string(page))[anchor] {
				problems = append(problems, fmt.Sprintf("%s has no heading #%s", file, anchor))
			}
		}
	}
	return problems
}

// anchors returns the fragment identifiers that GitHub generates for the headings of a page.
func anchors(page string) map[string]bool {
	all := map[string]bool{}
	for _, m := range heading.FindAllStringSubmatch(codeFence.ReplaceAllString(page, ""), -1) {
		title := strings.ToLower(linkTarget.ReplaceAllString(m[1], ""))
		base := strings.ReplaceAll(nonAnchor.ReplaceAllString(title, ""), " ", "-")
		anchor := base
		for n := 1; all[anchor]; n++ {
			anchor = fmt.Sprintf("%s-%d", base, n)
		}
		all[anchor] = true
	}
	return all
}

package spring

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestPagesShowTheTestedCode(t *testing.T) {
	requireExcerpts(t, string(harness.ReadPage(t, "events/spring.md")), checkout+"examples/spring/src")
	for recipe, heading := range headings {
		_, section, _ := strings.Cut(string(harness.ReadPage(t, recipesPage)), "\n## "+heading+"\n")
		section, _, _ = strings.Cut(section, "\n## ")
		requireExcerpts(t, section, "recipes/"+recipe)
	}
}

// requireExcerpts checks that each code block equals consecutive lines of a file below dir, apart from its indentation.
func requireExcerpts(t *testing.T, markdown, dir string) {
	t.Helper()
	var files []string
	expect.NoError(t, "read "+dir, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := os.ReadFile(path)
		files = append(files, unindent(string(text)))
		return err
	}))
	blocks := regexp.MustCompile("(?ms)^```(?:java|sql|properties)\n(.*?)^```$").FindAllStringSubmatch(markdown, -1)
	expect.AtLeast(t, "the code blocks for "+dir, len(blocks), 1)
	for _, block := range blocks {
		if !strings.Contains(strings.Join(files, "\x00"), unindent(block[1])) {
			t.Errorf("no file in %s has this block of the manual:\n%s", dir, block[1])
		}
	}
}

// unindent also adds a line break in front, so that a match begins with a whole line.
func unindent(text string) string {
	return regexp.MustCompile(`\n +`).ReplaceAllString("\n"+text, "\n")
}

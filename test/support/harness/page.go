package harness

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Page is the Markdown of a page of the manual.
type Page string

// ReadPage reads a page by its path below docs/, and applies the replacements, which are pairs of old and new text.
// It fills in the last day of OUTBOXD_START.
func ReadPage(t testing.TB, path string, replacements ...string) Page {
	t.Helper()
	root, err := repositoryRoot()
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(root, "docs", path))
	if err != nil {
		t.Fatal(err)
	}
	dated := strings.ReplaceAll(string(text), ":YYYY-MM-DD", ":"+LastDay)
	return Page(strings.NewReplacer(replacements...).Replace(dated))
}

var codeBlock = regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```$")

var doBlockOrLine = regexp.MustCompile(`(?s:DO \$\$.*?\$\$;)|.+`)

// Statements splits SQL that has a statement on each line, apart from DO blocks.
func Statements(sql string) []string { return doBlockOrLine.FindAllString(sql, -1) }

// Block is a code block of a page.
type Block struct{ Language, Text string }

// Section returns the code blocks of a section.
func (p Page) Section(heading string) (blocks []Block) {
	_, section, _ := strings.Cut(string(p), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, m := range codeBlock.FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, Block{Language: m[1], Text: m[2]})
	}
	return blocks
}

// Blocks returns the code blocks of one language in a section. It stops the test if there is none.
func (p Page) Blocks(t testing.TB, heading, language string) (blocks []string) {
	t.Helper()
	for _, block := range p.Section(heading) {
		if block.Language == language {
			blocks = append(blocks, block.Text)
		}
	}
	if len(blocks) == 0 {
		t.Fatalf("section %q has no %s block", heading, language)
	}
	return blocks
}

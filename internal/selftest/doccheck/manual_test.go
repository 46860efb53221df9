package doccheck

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestIndexesListEveryPage(t *testing.T) {
	t.Parallel()
	listed := []string{"docs/README.md"}
	for _, index := range []string{"docs/README.md", "docs/development/README.md", "docs/development/adr/README.md"} {
		listed = append(listed, linkedPages(index, readFile(t, index))...)
	}
	for _, page := range manualPages(t) {
		if !slices.Contains(listed, page) {
			t.Errorf("no index lists %s", page)
		}
	}
}

func TestUserPagesDoNotLinkToDevelopmentPages(t *testing.T) {
	t.Parallel()
	const development = "docs/development/"
	allowed := map[string][]string{
		"docs/README.md":              {"README.md"},
		"docs/operate/performance.md": {"benchmarks.md"}, // the method behind its figures
	}
	for _, page := range manualPages(t) {
		if strings.HasPrefix(page, development) {
			continue
		}
		for _, target := range linkedPages(page, readFile(t, page)) {
			if name, ok := strings.CutPrefix(target, development); ok && !slices.Contains(allowed[page], name) {
				t.Errorf("%s links to %s: give the fact in the manual instead", page, target)
			}
		}
	}
}

// The tests run the examples, so the page's settings are tested for as long as they are theirs. test/adoption/examples
// runs the page's SQL.
func TestSettingsForConsumersAreFromTheExamples(t *testing.T) {
	t.Parallel()
	const page = "docs/events/consuming.md"
	columns := [][]string{{"java/Consumer.java", "python/consumer.py"}, {"go/consumer/main.go"}, {"node/consumer.ts"}}
	rows := regexp.MustCompile("(?m)^[|] `.*").FindAllString(readFile(t, page), -1)
	if len(rows) == 0 {
		t.Errorf("%s has no table of settings", page)
	}
	code := regexp.MustCompile("`(.*?)`")
	asProperties := strings.NewReplacer(`", "`, "=", `": "`, "=")
	for i, files := range columns {
		for _, file := range files {
			example := asProperties.Replace(readFile(t, "examples/"+file))
			for _, row := range rows {
				for _, setting := range code.FindAllStringSubmatch(strings.Split(row, "|")[i+1], -1) {
					if !strings.Contains(example, setting[1]) {
						t.Errorf("%s recommends %s, which examples/%s does not have", page, setting[1], file)
					}
				}
			}
		}
	}
}

func manualPages(t *testing.T) []string {
	t.Helper()
	return slices.DeleteFunc(repositoryFiles(t), func(name string) bool {
		return !strings.HasPrefix(name, "docs/") || path.Ext(name) != ".md"
	})
}

// linkedPages returns the files to which some text of a page links, by their paths from the repository root.
func linkedPages(page, text string) (files []string) {
	for _, m := range linkTarget.FindAllStringSubmatch(text, -1) {
		file, _, _ := strings.Cut(m[1]+m[2]+m[3], "#")
		if file != "" && !urlScheme.MatchString(file) {
			files = append(files, path.Join(path.Dir(page), file))
		}
	}
	return files
}

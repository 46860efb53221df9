package doccheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// Each code has a section of its name in docs/operations.md, and each section of
// that chapter is of a code. What a code is good for is shown by a test that names it.
func TestEachCodeHasARunbook(t *testing.T) {
	t.Parallel()
	root := filepath.Join("..", "..")
	text, err := os.ReadFile(filepath.Join(root, "docs", "operations.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, chapter, found := strings.Cut(string(text), "\n## Codes\n")
	if !found {
		t.Fatal("docs/operations.md has no chapter Codes")
	}
	sections := map[string]bool{}
	for line := range strings.Lines(chapter) {
		if name, ok := strings.CutPrefix(line, "### "); ok {
			sections[strings.TrimSpace(name)] = true
		}
	}
	tests := testTexts(t, root)
	codes := constants(t, filepath.Join(root, "fault", "fault.go"), "Code")
	if len(codes) < 10 {
		t.Fatalf("%d codes found", len(codes))
	}
	for name, code := range codes {
		if !sections[code] {
			t.Errorf("docs/operations.md has no section %s", code)
		}
		delete(sections, code)
		if !strings.Contains(tests, "fault."+name) && !strings.Contains(tests, `"`+code+`"`) {
			t.Errorf("no test names %s", code)
		}
	}
	for s := range sections {
		t.Errorf("docs/operations.md tells of %s, which is no code", s)
	}
}

// Each reason for which an event is refused stands in the table of event_refused, with what mends it.
func TestEachReasonIsInTheRunbook(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(filepath.Join("..", "..", "docs", "operations.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n### event_refused\n")
	section, _, _ = strings.Cut(section, "\n### ")
	told := ""
	for line := range strings.Lines(section) {
		if cells := strings.Split(line, "|"); len(cells) == 4 {
			told += cells[1]
		}
	}
	for _, file := range []string{"transform/router.go", "sink/kafka/judge.go"} {
		reasons := constants(t, filepath.Join("..", "..", file), "Reason")
		if len(reasons) < 5 {
			t.Errorf("%s has %d reasons", file, len(reasons))
		}
		for _, reason := range reasons {
			if !strings.Contains(told, "`"+reason+"`") {
				t.Errorf("docs/operations.md does not tell what mends %s", reason)
			}
		}
	}
}

// constants reads those of a file whose names begin with prefix.
func constants(t *testing.T, path, prefix string) map[string]string {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]string{}
	ast.Inspect(file, func(n ast.Node) bool {
		if v, ok := n.(*ast.ValueSpec); ok && strings.HasPrefix(v.Names[0].Name, prefix) && len(v.Values) == 1 {
			if text, is := v.Values[0].(*ast.BasicLit); is {
				if value, err := strconv.Unquote(text.Value); err == nil {
					all[v.Names[0].Name] = value
				}
			}
		}
		return true
	})
	return all
}

// testTexts is what the tests of all modules say.
func testTexts(t *testing.T, root string) string {
	t.Helper()
	var all strings.Builder
	err := filepath.WalkDir(root, func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && path != root && (strings.HasPrefix(d.Name(), ".") || d.Name() == "bin") {
			return filepath.SkipDir
		}
		if strings.HasSuffix(path, "_test.go") {
			text, err := os.ReadFile(path)
			all.Write(text)
			return err
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all.String()
}

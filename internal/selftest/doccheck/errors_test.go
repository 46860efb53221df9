package doccheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

const errorsPage = "docs/reference/errors.md"

func TestErrorCodesMatchTheManual(t *testing.T) {
	t.Parallel()
	sections := map[string]bool{} // except those of check ids, which have a dot
	for _, m := range regexp.MustCompile(`(?m)^### ([^.\n]*)$`).FindAllStringSubmatch(readFile(t, errorsPage), -1) {
		sections[m[1]] = true
	}
	codes := stringConstants(t, "Code", "fault")
	for _, code := range codes {
		if !sections[code] {
			t.Errorf("%s has no section for %s", errorsPage, code)
		}
	}
	for _, code := range codes {
		delete(sections, code)
	}
	for section := range sections {
		t.Errorf("%s has a section %q, which is not an error code", errorsPage, section)
	}
}

func TestEveryErrorCodeIsTested(t *testing.T) {
	t.Parallel()
	var b strings.Builder
	for _, file := range repositoryFiles(t) {
		if strings.HasSuffix(file, "_test.go") {
			b.WriteString(readFile(t, file))
		}
	}
	for name, code := range stringConstants(t, "Code", "fault") {
		if !strings.Contains(b.String(), "fault."+name) && !strings.Contains(b.String(), strconv.Quote(code)) {
			t.Errorf("no test mentions %s", code)
		}
	}
}

func TestEveryRejectionReasonIsDocumented(t *testing.T) {
	t.Parallel()
	_, table, _ := strings.Cut(readFile(t, errorsPage), " Rejection reasons\n")
	table, _, _ = strings.Cut(table, "\n#")
	firstColumn := strings.Join(regexp.MustCompile(`(?m)^\|[^|]*`).FindAllString(table, -1), "")
	for _, reason := range stringConstants(t, "Reason", "transform", "sink", "internal/client/schemaregistry") {
		if !strings.Contains(firstColumn, "`"+reason+"`") {
			t.Errorf("%s does not list the rejection reason %s", errorsPage, reason)
		}
	}
}

// stringConstants returns, by name, the string constants that start with prefix in the non-test
// files under dirs. It fails if a directory has suspiciously few, so that a move cannot disable a test.
func stringConstants(t *testing.T, prefix string, dirs ...string) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, dir := range dirs {
		found := map[string]string{}
		for _, name := range repositoryFiles(t) {
			if !strings.HasPrefix(name, dir+"/") || path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), name, readFile(t, name), 0)
			if err != nil {
				t.Fatal(err)
			}
			for node := range ast.Preorder(file) {
				spec, ok := node.(*ast.ValueSpec)
				if !ok || len(spec.Values) != 1 || !strings.HasPrefix(spec.Names[0].Name, prefix) {
					continue
				}
				if literal, ok := spec.Values[0].(*ast.BasicLit); ok && literal.Kind == token.STRING {
					found[spec.Names[0].Name] = strings.Trim(literal.Value, "\"`")
				}
			}
		}
		if len(found) < 3 {
			t.Fatalf("found only %d %s constants under %s", len(found), prefix, dir)
		}
		maps.Copy(all, found)
	}
	return all
}

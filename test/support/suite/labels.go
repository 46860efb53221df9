package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// A test declares its labels in a directive. A label with a value applies only to those subtests:
//
//	//test:tier core=postgres,mysql race
//	func TestSomething(t *testing.T) {
//
// Tests are selected from outside, instead of skipping themselves, so that a reported skip always means that something
// was not tested, and so that go test -run works for any test.
var knownLabels = []string{"core", "nightly", "race", "norace", "databases", "brokers", "postgres15"}

// labelled is the tests that have one of the wanted labels.
type labelled struct {
	names []string // TestA, or TestB/postgres
	dirs  []string // the packages that have a test of such a name
}

// pattern matches exactly these tests, for -run or -skip.
func (l labelled) pattern() string {
	var alternatives []string
	for _, name := range l.names {
		alternatives = append(alternatives, exactly(name))
	}
	return strings.Join(alternatives, "|")
}

// exactly returns the pattern of one test or subtest.
func exactly(name string) string {
	return "^" + strings.ReplaceAll(regexp.QuoteMeta(name), "/", "$/^") + "$"
}

// findLabelled searches packages of a module for the comma-separated labels.
func findLabelled(module string, packages []string, wanted string) (labelled, error) {
	list := exec.Command("go", append([]string{"-C", module, "list", "-find", "-f", "{{.Dir}}"}, packages...)...)
	list.Stderr = os.Stderr
	dirs, err := list.Output()
	if err != nil {
		return labelled{}, fmt.Errorf("list %s: %w", packages, err)
	}
	names := map[string]bool{}
	dirsByTest := map[string][]string{}
	for dir := range strings.SplitSeq(strings.TrimSpace(string(dirs)), "\n") {
		tests, err := readPackage(dir)
		if err != nil {
			return labelled{}, err
		}
		for test, labels := range tests {
			dirsByTest[test] = append(dirsByTest[test], dir)
			for _, name := range labelledParts(test, labels, strings.Split(wanted, ",")) {
				names[name] = true
			}
		}
	}
	if len(names) == 0 {
		return labelled{}, fmt.Errorf("no test in %s has the label %s", strings.Join(packages, " "), wanted)
	}

	// -skip also hits a test of the same name in another package, so -run must include that package.
	found := labelled{names: slices.Sorted(maps.Keys(names))}
	for _, name := range found.names {
		test, _, _ := strings.Cut(name, "/")
		found.dirs = append(found.dirs, dirsByTest[test]...)
	}
	slices.Sort(found.dirs)
	found.dirs = slices.Compact(found.dirs)
	return found, nil
}

// labelledParts returns the test, or those of its subtests, to which one of the wanted labels applies.
func labelledParts(test string, labels, wanted []string) (names []string) {
	for _, label := range labels {
		kind, subtests, partial := strings.Cut(label, "=")
		if !slices.Contains(wanted, kind) {
			continue
		}
		if !partial {
			return []string{test}
		}
		for subtest := range strings.SplitSeq(subtests, ",") {
			names = append(names, test+"/"+subtest)
		}
	}
	return names
}

// readPackage returns the labels of every test in dir, by the test's name.
func readPackage(dir string) (map[string][]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	tests := map[string][]string{}
	uses := users{}
	for _, entry := range entries {
		switch path := filepath.Join(dir, entry.Name()); {
		case strings.HasSuffix(path, "_test.go"):
			err = readFile(path, tests, uses)
		case strings.HasSuffix(path, ".go"):
			err = checkSharedFile(path)
		}
		if err != nil {
			return nil, err
		}
	}
	for _, name := range uses.withExtraCases() {
		if name == "init" || name == "TestMain" {
			return nil, fmt.Errorf("%s: select cases in a test instead of %s, or nothing runs the extra cases", dir, name)
		}
		if labels, isTest := tests[name]; isTest {
			tests[name] = append(labels, extraLabel)
		}
	}
	return tests, nil
}

// readFile adds a file's tests to tests, and its declarations to uses. A mistyped or misplaced directive is an error.
func readFile(path string, tests map[string][]string, uses users) error {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	uses.addFile(file)
	testBelow := map[*ast.CommentGroup]string{}
	for _, declaration := range file.Decls {
		if f, ok := declaration.(*ast.FuncDecl); ok && strings.HasPrefix(f.Name.Name, "Test") {
			tests[f.Name.Name] = nil
			testBelow[f.Doc] = f.Name.Name
		}
	}
	for _, group := range file.Comments {
		for _, comment := range group.List {
			if !strings.HasPrefix(strings.TrimLeft(comment.Text, "/ "), "test:tier") {
				continue
			}
			at := positions.Position(comment.Pos())
			name := testBelow[group]
			labels, wellFormed := strings.CutPrefix(comment.Text, "//test:tier ")
			if !wellFormed || name == "" {
				return fmt.Errorf("%s: write //test:tier LABEL... directly above a test", at)
			}
			for label := range strings.FieldsSeq(labels) {
				kind, _, _ := strings.Cut(label, "=")
				if !slices.Contains(knownLabels, kind) {
					return fmt.Errorf("%s: unknown label %q; use %s", at, kind, strings.Join(knownLabels, ", "))
				}
				tests[name] = append(tests[name], label)
			}
		}
	}
	return nil
}

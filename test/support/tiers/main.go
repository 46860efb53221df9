// Command tiers selects tests by the labels in their source code. A test declares them in a directive:
//
//	//test:tier extended race
//	func TestSomethingSlow(t *testing.T) {
//
// test/README.md explains the labels. The command prints arguments for go test, one per line:
//
//	tiers with LABELS PACKAGE      only the tests that have one of the comma-separated labels
//	tiers without LABELS PACKAGE   all other tests
//
// Tests are selected from outside, instead of skipping themselves, so that a reported skip always means that something
// was not tested, and so that go test -run works for any test.
package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

var knownLabels = []string{"extended", "nightly", "race", "norace", "databases", "brokers", "postgres15"}

func main() {
	arguments, err := run(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "tiers:", err)
		os.Exit(2)
	}
	fmt.Println(strings.Join(arguments, "\n"))
}

func run(args []string) ([]string, error) {
	if len(args) != 3 || (args[0] != "with" && args[0] != "without") {
		return nil, errors.New("usage: tiers with|without LABELS PACKAGE")
	}
	mode, wanted, packages := args[0], args[1], args[2]
	isWanted := func(label string) bool { return slices.Contains(strings.Split(wanted, ","), label) }

	list := exec.Command("go", "list", "-find", "-f", "{{.Dir}}", packages)
	list.Stderr = os.Stderr
	dirs, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", packages, err)
	}
	var names, labelledDirs []string
	testsByDir := map[string]map[string][]string{}
	for dir := range strings.SplitSeq(strings.TrimSpace(string(dirs)), "\n") {
		tests, err := readPackage(dir)
		if err != nil {
			return nil, err
		}
		testsByDir[dir] = tests
		for name, labels := range tests {
			if slices.ContainsFunc(labels, isWanted) {
				names = append(names, name)
			}
		}
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("no test in %s has the label %s", packages, wanted)
	}
	slices.Sort(names)
	pattern := "^(" + strings.Join(names, "|") + ")$"
	if mode == "without" {
		return []string{"-skip", pattern, packages}, nil
	}

	// -skip also hits a test of the same name in another package, so that package is included here.
	for dir, tests := range testsByDir {
		for name := range tests {
			if slices.Contains(names, name) {
				labelledDirs = append(labelledDirs, dir)
				break
			}
		}
	}
	slices.Sort(labelledDirs)
	return append([]string{"-run", pattern}, labelledDirs...), nil
}

// readPackage returns the labels of every test in dir, by the test's name.
func readPackage(dir string) (map[string][]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	tests := map[string][]string{}
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), "_test.go") {
			continue
		}
		if err := readFile(filepath.Join(dir, entry.Name()), tests); err != nil {
			return nil, err
		}
	}
	return tests, nil
}

// readFile adds a file's tests to tests. A mistyped or misplaced directive is an error.
func readFile(path string, tests map[string][]string) error {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return err
	}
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
			at, name := positions.Position(comment.Pos()), testBelow[group]
			labels, wellFormed := strings.CutPrefix(comment.Text, "//test:tier ")
			if !wellFormed || name == "" {
				return fmt.Errorf("%s: write //test:tier LABEL... directly above a test", at)
			}
			for label := range strings.FieldsSeq(labels) {
				if !slices.Contains(knownLabels, label) {
					return fmt.Errorf("%s: unknown label %q; use %s", at, label, strings.Join(knownLabels, ", "))
				}
				tests[name] = append(tests[name], label)
			}
		}
	}
	return nil
}

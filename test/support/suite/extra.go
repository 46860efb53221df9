package main

import (
	"fmt"
	"go/ast"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// extraLabel is not declared, so it cannot be forgotten. A test has it if it uses one of caseSelectors, directly or
// through other declarations in its package's test files.
const extraLabel = "extra"

// caseSelectors are the functions of harness/cases.go.
var caseSelectors = []string{"ExtraCases", "SelectsCase", "SelectCases"}

// users maps a name to the top-level declarations that mention it. Names are not resolved, so a namesake can give the
// label to a test that has no extra cases, which then repeats its usual ones.
type users map[string][]string

func (u users) addFile(file *ast.File) {
	ast.Inspect(file, func(node ast.Node) bool {
		switch declaration := node.(type) {
		case *ast.FuncDecl:
			u.add(declaration.Name.Name, declaration)
		case *ast.ValueSpec:
			for _, name := range declaration.Names {
				u.add(name.Name, declaration)
			}
		default:
			return true
		}
		return false
	})
}

func (u users) add(user string, declaration ast.Node) {
	for node := range ast.Preorder(declaration) {
		if used, ok := node.(*ast.Ident); ok {
			u[used.Name] = append(u[used.Name], user)
		}
	}
}

// withExtraCases returns the names that lead to one of caseSelectors.
func (u users) withExtraCases() []string {
	names := slices.Clone(caseSelectors)
	for i := 0; i < len(names); i++ {
		for _, user := range u[names[i]] {
			if !slices.Contains(names, user) {
				names = append(names, user)
			}
		}
	}
	return names
}

var selectorCall = regexp.MustCompile(`\b(` + strings.Join(caseSelectors, "|") + `)[(\[]`)

// checkSharedFile refuses a selection of cases in a file that other packages can import, because their tests would not
// get the label.
func checkSharedFile(path string) error {
	if strings.HasSuffix(path, filepath.Join("harness", "cases.go")) {
		return nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if call := selectorCall.FindSubmatch(text); call != nil {
		return fmt.Errorf("%s: call %s in a _test.go file, or nothing runs the extra cases", path, call[1])
	}
	return nil
}

package layers

import (
	"go/ast"
	"go/parser"
	"go/types"
	"strings"
	"testing"
)

// askable returns the types of packages database and checkpoint that a type assertion may ask for: those that only one
// implementation has.
func askable(t *testing.T) map[string]bool {
	t.Helper()
	names := map[string]bool{"checkpoint.TopicSurveyor": true}
	eachFile(t, parser.SkipObjectResolution, func(name string, file *ast.File) {
		if name != "source/database/postgres.go" && name != "source/database/mysql.go" {
			return
		}
		for node := range ast.Preorder(file) {
			if declared, ok := node.(*ast.TypeSpec); ok {
				names["database."+declared.Name.Name] = true
			}
		}
	})
	return names
}

// A caller that asks for an ability goes on without it if a wrapper hides it.
func TestNothingAsksForWhatEveryDatabaseOrStoreHas(t *testing.T) {
	t.Parallel()
	allowed, assertions := askable(t), 0
	eachFile(t, parser.SkipObjectResolution, func(name string, file *ast.File) {
		if strings.HasSuffix(name, "_test.go") {
			return
		}
		for node := range ast.Preorder(file) {
			assertion, ok := node.(*ast.TypeAssertExpr)
			if !ok || assertion.Type == nil { // the latter is a type switch
				continue
			}
			asked := types.ExprString(assertion.Type)
			if !strings.HasPrefix(asked, "database.") && !strings.HasPrefix(asked, "checkpoint.") {
				continue
			}
			assertions++
			if !allowed[asked] {
				t.Errorf("%s asserts %s: take that interface as a parameter or a field instead", name, asked)
			}
		}
	})
	if assertions == 0 {
		t.Error("no assertion was found, not even one of database.Postgres")
	}
}

func TestNoNameIsKeptForOldPrograms(t *testing.T) {
	t.Parallel()
	eachFile(t, parser.ParseComments|parser.SkipObjectResolution, func(name string, file *ast.File) {
		for _, comment := range file.Comments {
			if strings.Contains("\n"+comment.Text(), "\nDeprecated"+":") {
				t.Errorf("%s has a deprecated name: delete it", name)
			}
		}
	})
}

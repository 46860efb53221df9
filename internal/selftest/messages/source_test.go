package messages

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

const module = "github.com/outboxd/outboxd/"

// program is the code of this module that is linked into the binary, with its types.
type program struct {
	files []file
	info  *types.Info
	// functions and values lead from a name to its declaration, and to the first value that a variable is given.
	functions map[types.Object]*ast.FuncDecl
	values    map[types.Object]ast.Expr
}

type file struct {
	path   string // from the root of the repository
	syntax *ast.File
}

type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

func loadProgram(t *testing.T) *program {
	t.Helper()
	list := exec.Command("go", "list", "-deps", "-export", "-json=ImportPath,Dir,Export,GoFiles,Module", module+"cmd/outboxd")
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	p := &program{info: &types.Info{
		Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{},
	}}
	fset := token.NewFileSet()
	exports := map[string]string{}
	checked := map[string]*types.Package{}
	compiled := importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	config := types.Config{Importer: importerFunc(func(path string) (*types.Package, error) {
		if own := checked[path]; own != nil {
			return own, nil
		}
		return compiled.Import(path)
	})}

	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); { // dependencies come first
		var pkg struct {
			ImportPath, Dir, Export string
			GoFiles                 []string
			Module                  struct {
				Main bool
				Dir  string
			}
		}
		if err := d.Decode(&pkg); err != nil {
			t.Fatal(err)
		}
		exports[pkg.ImportPath] = pkg.Export
		if !pkg.Module.Main {
			continue
		}
		var syntax []*ast.File
		for _, name := range pkg.GoFiles {
			path := filepath.Join(pkg.Dir, name)
			parsed, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			syntax = append(syntax, parsed)
			p.files = append(p.files, file{filepath.ToSlash(path[len(pkg.Module.Dir)+1:]), parsed})
		}
		checked[pkg.ImportPath], err = config.Check(pkg.ImportPath, fset, syntax, p.info)
		if err != nil {
			t.Fatal(err)
		}
	}
	p.indexDeclarations()
	return p
}

func (p *program) indexDeclarations() {
	p.functions = map[types.Object]*ast.FuncDecl{}
	p.values = map[types.Object]ast.Expr{}
	assign := func(target, value ast.Expr) {
		name, ok := target.(*ast.Ident)
		if ok && p.info.Defs[name] != nil {
			p.values[p.info.Defs[name]] = value
		}
	}
	for _, f := range p.files {
		for node := range ast.Preorder(f.syntax) {
			switch node := node.(type) {
			case *ast.FuncDecl:
				p.functions[p.info.Defs[node.Name]] = node
			case *ast.ValueSpec:
				if len(node.Names) == len(node.Values) {
					for i, value := range node.Values {
						assign(node.Names[i], value)
					}
				}
			case *ast.AssignStmt:
				if len(node.Lhs) == len(node.Rhs) {
					for i, value := range node.Rhs {
						assign(node.Lhs[i], value)
					}
				}
			}
		}
	}
}

// callee returns the function that a call names, or nil.
func (p *program) callee(call *ast.CallExpr) *types.Func {
	name, _ := call.Fun.(*ast.Ident)
	if selector, ok := call.Fun.(*ast.SelectorExpr); ok {
		name = selector.Sel
	}
	function, _ := p.info.Uses[name].(*types.Func)
	return function
}

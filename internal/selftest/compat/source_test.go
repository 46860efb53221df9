package compat

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
)

// module is the code of this module that is linked into the binary.
type module struct {
	packages []*pkg
	objects  []object // all that have JSON keys
	fset     *token.FileSet
	importer types.Importer
}

type pkg struct {
	ImportPath, Dir, Export string
	GoFiles, Imports        []string
	Module                  struct{ Main bool }

	files []*ast.File
	info  *types.Info // nil until typeOf is called
}

func loadSource(t *testing.T) *module {
	t.Helper()
	list := exec.Command("go", "list", "-deps", "-export", "-json=ImportPath,Dir,Export,GoFiles,Imports,Module", mainPackage)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	src, exports := &module{fset: token.NewFileSet()}, map[string]string{}
	src.importer = importer.ForCompiler(src.fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		p := new(pkg)
		if err := d.Decode(p); err != nil {
			t.Fatal(err)
		}
		exports[p.ImportPath] = p.Export
		if !p.Module.Main {
			continue
		}
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(src.fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			p.files = append(p.files, file)
		}
		p.inspect(func(n ast.Node) {
			if len(keysOf(n)) > 0 {
				src.objects = append(src.objects, object{p, n.(ast.Expr)})
			}
		})
		src.packages = append(src.packages, p)
	}
	return src
}

// typeOf returns the type of an expression in p.
func (s *module) typeOf(t *testing.T, p *pkg, e ast.Expr) types.Type {
	t.Helper()
	if p.info == nil {
		p.info = &types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
		if _, err := (&types.Config{Importer: s.importer}).Check(p.ImportPath, s.fset, p.files, p.info); err != nil {
			t.Fatal(err)
		}
	}
	return p.info.TypeOf(e)
}

// literals returns the string literals that match pattern.
func (s *module) literals(pattern *regexp.Regexp) entries {
	all := entries{}
	for _, p := range s.packages {
		maps.Copy(all, p.literals(pattern))
	}
	return all
}

func (p *pkg) literals(pattern *regexp.Regexp) entries {
	all := entries{}
	p.inspect(func(n ast.Node) {
		if text, ok := stringLiteral(n); ok && pattern.MatchString(text) {
			all[text] = true
		}
	})
	return all
}

func (p *pkg) inspect(visit func(ast.Node)) {
	for _, file := range p.files {
		for n := range ast.Preorder(file) {
			visit(n)
		}
	}
}

func stringLiteral(n ast.Node) (string, bool) {
	literal, ok := n.(*ast.BasicLit)
	if !ok || literal == nil || literal.Kind != token.STRING {
		return "", false
	}
	text, err := strconv.Unquote(literal.Value)
	return text, err == nil
}

package outboxd

import (
	"flag"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const (
	modulePath = "github.com/outboxd/outboxd"
	apiFile    = "api.txt"
)

var updateAPI = flag.Bool("update", false, "rewrite "+apiFile)

//test:tier norace
func TestPublicAPI(t *testing.T) {
	t.Parallel()
	var api []string
	for _, pkg := range publicPackages(t) {
		api = append(api, describePackage(pkg)...)
	}

	// A program outside this module must be able to name every type that the public packages accept or return.
	// The exceptions are for outboxd's own use: the capabilities of each built-in part, and the parts of an error's text.
	t.Run("names no internal type", func(t *testing.T) {
		for _, line := range api {
			isAccessor := strings.Contains(line, ".Capabilities pointer method ") || strings.Contains(line, ".Advice field ")
			if strings.Contains(line, "internal/") && !isAccessor {
				t.Errorf("exposes an internal type: %s", line)
			}
		}
	})

	t.Run("matches the list", func(t *testing.T) {
		if *updateAPI {
			if err := os.WriteFile(apiFile, []byte(strings.Join(api, "\n")+"\n"), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		text, err := os.ReadFile(apiFile)
		if err != nil {
			t.Fatal(err)
		}
		listed := strings.Split(strings.TrimSpace(string(text)), "\n")
		for _, line := range api {
			if !slices.Contains(listed, line) {
				t.Errorf("not in %s: %s", apiFile, line)
			}
		}
		for _, line := range listed {
			if !slices.Contains(api, line) {
				t.Errorf("removed or changed: %s", line)
			}
		}
		if t.Failed() {
			t.Log("Programs come to depend on an exported name, so prefer an internal package. If the change is intended, run: go test . -run PublicAPI -update")
		}
	})
}

// publicPackages loads the packages that another module can import, sorted by path.
func publicPackages(t *testing.T) []*types.Package {
	t.Helper()
	list := exec.Command("go", "list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Name}} {{.Export}}", "./...")
	list.Stderr = t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	exports, public := map[string]string{}, []string{}
	for line := range strings.Lines(string(out)) {
		fields := strings.SplitN(strings.TrimSuffix(line, "\n"), " ", 3)
		path, name := fields[0], fields[1]
		exports[path] = fields[2]
		if strings.HasPrefix(path, modulePath) && name != "main" && !strings.Contains(path+"/", "/internal/") {
			public = append(public, path)
		}
	}
	slices.Sort(public)
	imports := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	var packages []*types.Package
	for _, path := range public {
		pkg, err := imports.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		packages = append(packages, pkg)
	}
	return packages
}

// describePackage returns a sorted line for each exported name, field and method.
func describePackage(pkg *types.Package) []string {
	var lines []string
	for _, name := range pkg.Scope().Names() {
		if !token.IsExported(name) {
			continue
		}
		qualified := shortPath(pkg) + "." + name
		switch o := pkg.Scope().Lookup(name).(type) {
		case *types.Const:
			lines = append(lines, qualified+" const "+typeText(o.Type()))
		case *types.Var:
			lines = append(lines, qualified+" var "+typeText(o.Type()))
		case *types.Func:
			lines = append(lines, qualified+" "+typeText(o.Type()))
		case *types.TypeName:
			lines = append(lines, describeType(qualified, o)...)
		}
	}
	slices.Sort(lines)
	return lines
}

func describeType(name string, o *types.TypeName) []string {
	typ := types.Unalias(o.Type())
	definition := typeText(typ.Underlying())
	switch typ.Underlying().(type) {
	case *types.Struct:
		definition = "struct"
	case *types.Interface:
		definition = "interface"
	}
	if o.IsAlias() {
		definition = "= " + typeText(typ)
	}
	lines := []string{name + " type " + definition}
	named, isNamed := typ.(*types.Named)
	if o.IsAlias() && isNamed && named.Obj().Exported() {
		return lines // the members are listed under the other name
	}
	return slices.Concat(lines, describeFields(name, typ), describeMethods(name, typ))
}

// describeFields includes the fields that are promoted from an unexported type.
func describeFields(name string, typ types.Type) (lines []string) {
	switch typ := typ.Underlying().(type) {
	case *types.Pointer:
		return describeFields(name, typ.Elem())
	case *types.Struct:
		for field := range typ.Fields() {
			switch {
			case field.Exported() && field.Embedded():
				lines = append(lines, fmt.Sprintf("%s.%s embedded %s", name, field.Name(), typeText(field.Type())))
			case field.Exported():
				lines = append(lines, fmt.Sprintf("%s.%s field %s", name, field.Name(), typeText(field.Type())))
			case field.Embedded():
				lines = append(lines, describeFields(name, field.Type())...)
			}
		}
	}
	return lines
}

func describeMethods(name string, typ types.Type) (lines []string) {
	ofValue := types.NewMethodSet(typ)
	all := ofValue
	if !types.IsInterface(typ) {
		all = types.NewMethodSet(types.NewPointer(typ))
	}
	for method := range all.Methods() {
		if !method.Obj().Exported() {
			continue
		}
		kind := "method"
		if ofValue.Lookup(nil, method.Obj().Name()) == nil {
			kind = "pointer method"
		}
		lines = append(lines, fmt.Sprintf("%s.%s %s %s", name, method.Obj().Name(), kind, typeText(method.Type())))
	}
	return lines
}

func typeText(typ types.Type) string { return types.TypeString(withoutParameterNames(typ), shortPath) }

// withoutParameterNames lets a parameter be renamed without a change to the list. A generic function keeps its names,
// because go/types cannot bind its type parameters to a second signature.
func withoutParameterNames(typ types.Type) types.Type {
	typ = types.Unalias(typ)
	signature, ok := typ.(*types.Signature)
	if !ok || signature.TypeParams().Len() > 0 {
		return typ
	}
	unnamed := func(tuple *types.Tuple) *types.Tuple {
		var parameters []*types.Var
		for v := range tuple.Variables() {
			parameters = append(parameters, types.NewParam(token.NoPos, nil, "", withoutParameterNames(v.Type())))
		}
		return types.NewTuple(parameters...)
	}
	return types.NewSignatureType(nil, nil, nil, unnamed(signature.Params()), unnamed(signature.Results()), signature.Variadic())
}

func shortPath(pkg *types.Package) string {
	if pkg.Path() == modulePath {
		return pkg.Name()
	}
	return strings.TrimPrefix(pkg.Path(), modulePath+"/")
}

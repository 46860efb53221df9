package outboxd

import (
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// A program outside this module must be able to name every type that the public packages accept or return.
func TestPublicAPINamesNoInternalType(t *testing.T) {
	t.Parallel()
	const module = "github.com/outboxd/outboxd"
	out, err := exec.Command("go", "list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Name}} {{.Export}}", "./...").Output()
	if err != nil {
		t.Fatal(err)
	}
	exports, public := map[string]string{}, []string{}
	for line := range strings.Lines(string(out)) {
		f := strings.SplitN(strings.TrimSuffix(line, "\n"), " ", 3)
		exports[f[0]] = f[2]
		if strings.HasPrefix(f[0], module) && f[1] != "main" && !strings.Contains(f[0], "/internal/") {
			public = append(public, f[0])
		}
	}
	if len(public) < 10 {
		t.Fatalf("found only these public packages: %v", public)
	}
	imports := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	for _, path := range public {
		pkg, err := imports.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range pkg.Scope().Names() {
			for member, typ := range exportedTypes(pkg.Scope().Lookup(name)) {
				if text := types.TypeString(typ, nil); strings.Contains(text, "/internal/") {
					t.Errorf("%s.%s exposes an internal type: %s", path, member, text)
				}
			}
		}
	}
}

// exportedTypes returns the types that an object and its exported fields and methods expose, by name.
func exportedTypes(o types.Object) map[string]types.Type {
	if !o.Exported() {
		return nil
	}
	found := map[string]types.Type{o.Name(): types.Unalias(o.Type())}
	if _, isType := o.(*types.TypeName); !isType {
		return found
	}
	if s, ok := o.Type().Underlying().(*types.Struct); ok {
		for field := range s.Fields() {
			if field.Exported() {
				found[o.Name()+"."+field.Name()] = types.Unalias(field.Type())
			}
		}
	} else {
		found[o.Name()+" (underlying)"] = o.Type().Underlying()
	}
	for method := range types.NewMethodSet(types.NewPointer(o.Type())).Methods() {
		if method.Obj().Exported() {
			found[o.Name()+"."+method.Obj().Name()] = method.Type()
		}
	}
	return found
}

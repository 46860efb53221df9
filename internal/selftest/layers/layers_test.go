package layers

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/require"
)

const module = "github.com/outboxd/outboxd"

var repository = os.DirFS("../../..")

// exceptions has the one import that each of these files may have against the rules.
var exceptions = map[string]string{
	"internal/wiring/carryover/unread_topic_test.go": "github.com/IBM/sarama", // for its mock broker
	"internal/ops/check/kafka_warnings_test.go":      "github.com/IBM/sarama", // the same
	"internal/selftest/stored/servers_test.go":       "github.com/IBM/sarama", // the same
}

// rules are the two tables. Their entries are prefixes of paths.
type rules struct {
	layers map[string]int      // the row of each folder; the first is 0
	homes  map[string][]string // the folders that may import each library
}

func readRules(t *testing.T) rules {
	t.Helper()
	page, err := fs.ReadFile(repository, "docs/development/architecture.md")
	require.NoError(t, "read the page", err)

	r := rules{layers: map[string]int{}, homes: map[string][]string{}}
	for row, cells := range table(t, string(page), "| Layer |") {
		for _, folder := range cells[0] {
			r.layers[folder] = row
		}
	}
	for _, cells := range table(t, string(page), "| Library |") {
		for _, library := range cells[0] {
			r.homes[library] = cells[1]
		}
	}
	return r
}

var code = regexp.MustCompile("`([^`]+)`")

// table returns the code spans in the first two cells of each row below a header.
func table(t *testing.T, page, header string) (rows [][2][]string) {
	t.Helper()
	_, rest, found := strings.Cut(page, "\n"+header)
	if !found {
		t.Fatalf("no table begins with %q", header)
	}
	rest, _, _ = strings.Cut(rest, "\n\n")
	for _, line := range strings.Split(rest, "\n")[2:] {
		var row [2][]string
		for i, cell := range strings.Split(line, "|")[1:3] {
			for _, span := range code.FindAllStringSubmatch(cell, -1) {
				row[i] = append(row[i], span[1])
			}
		}
		rows = append(rows, row)
	}
	return rows
}

func isWithin(name, prefix string) bool { return name == prefix || strings.HasPrefix(name, prefix+"/") }

// layerOf returns the row of the nearest listed folder. Outside internal/, one that is not listed is in the first.
func (r rules) layerOf(folder string) (row int, known bool) {
	for parent := folder; parent != "."; parent = path.Dir(parent) {
		if row, listed := r.layers[parent]; listed {
			return row, true
		}
	}
	return 0, !isWithin(folder, "internal")
}

// check returns an error unless the package in folder may import the other.
func (r rules) check(folder, imported string) error {
	own, known := r.layerOf(folder)
	if !known {
		return fmt.Errorf("%s is in no layer", folder)
	}
	for library, homes := range r.homes {
		isHome := slices.ContainsFunc(homes, func(home string) bool { return isWithin(folder, home) })
		if isWithin(imported, library) && !isHome {
			return fmt.Errorf("%s belongs in %s", imported, strings.Join(homes, ", "))
		}
	}
	if !isWithin(imported, module) {
		return nil
	}
	if other, _ := r.layerOf(path.Join(".", strings.TrimPrefix(imported, module))); other < own {
		return fmt.Errorf("%s is in a higher layer", imported)
	}
	return nil
}

// eachFile visits the Go files of the product and of its unit tests.
func eachFile(t *testing.T, mode parser.Mode, visit func(name string, file *ast.File)) {
	t.Helper()
	err := fs.WalkDir(repository, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case name == "test", name == "examples", name == "vendor", entry.Name() == "testdata", name != "." && entry.IsDir() && name[0] == '.':
			return fs.SkipDir
		case path.Ext(name) != ".go":
			return nil
		}
		text, err := fs.ReadFile(repository, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, mode)
		if err != nil {
			return err
		}
		visit(name, file)
		return nil
	})
	require.NoError(t, "read the files", err)
}

// It covers the packages' tests too, and the files of every platform.
func TestImportsFollowTheLayers(t *testing.T) {
	t.Parallel()
	r := readRules(t)
	checked := map[string]bool{}
	eachFile(t, parser.ImportsOnly, func(name string, file *ast.File) {
		checked[path.Dir(name)] = true
		for _, spec := range file.Imports {
			imported := strings.Trim(spec.Path.Value, `"`)
			if err := r.check(path.Dir(name), imported); err != nil && exceptions[name] != imported {
				t.Errorf("%s: %v", name, err)
			}
		}
	})

	for folder := range r.layers {
		hasCode := false
		for name := range checked {
			hasCode = hasCode || isWithin(name, folder)
		}
		if !hasCode {
			t.Errorf("the table lists %s, which has no code", folder)
		}
	}
}

func TestWrongImportsAreRejected(t *testing.T) {
	t.Parallel()
	r := readRules(t)
	for _, c := range []struct{ folder, imported, want string }{
		{"internal/accounting/recovery", module + "/internal/wiring", "higher layer"},
		{"internal/config", module + "/internal/routing", "higher layer"},
		{"internal/pipeline", module + "/internal/app", "higher layer"},
		{"internal/app", module, "higher layer"},
		{"source", module + "/source/postgres", "higher layer"},
		{"source", module + "/source/database", "higher layer"},
		{"source/database", module + "/source/lease", "higher layer"},
		{"source/postgres/internal/rows", module + "/internal/evidence", "higher layer"},
		{"sink/kafka", module + "/internal/client/awsauth", "higher layer"},
		{"sink/kafka/kafkaconn", module + "/checkpoint/topic", "higher layer"},
		{"transform", module + "/internal/client/schemaregistry", "higher layer"},
		{"checkpoint/topic", module + "/internal/config", "higher layer"},
		{"fault", module + "/preflight", "higher layer"},
		{"internal/new", "errors", "no layer"},
		{"internal/wiring", "github.com/jackc/pgx/v5", "belongs in source/postgres"},
		{"source/mysql", "github.com/jackc/pglogrepl", "belongs in source/postgres"},
		{"cmd/outboxd", "github.com/go-mysql-org/go-mysql/mysql", "belongs in source/mysql"},
		{"source/lease", "github.com/go-mysql-org/go-mysql/client", "belongs in source/mysql"},
		{"internal/ops", "github.com/IBM/sarama", "belongs in sink/kafka"},
		{"internal/ops", "github.com/go-sql-driver/mysql", "belongs in source/mysql"},
		{"internal/ops", "github.com/prometheus/client_golang/prometheus", "belongs in internal/server/metrics"},
		{"internal/wiring", "github.com/aws/aws-sdk-go-v2/aws", "belongs in internal/client/awsauth"},
	} {
		if err := r.check(c.folder, c.imported); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s imports %s: error = %v, want %q", c.folder, c.imported, err, c.want)
		}
	}
}

package doccheck

import (
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
)

var repository = os.DirFS("../../..")

// repositoryFiles lists the source files by their slash-separated path from the repository root.
// It walks the tree instead of running git, so that the tests also work in an exported copy.
func repositoryFiles(t *testing.T) []string {
	t.Helper()
	var files []string
	err := fs.WalkDir(repository, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case !d.IsDir():
			files = append(files, name)
		case name == "." || name == ".ci" || name == ".github":
		case strings.HasPrefix(d.Name(), ".") || slices.Contains([]string{"bin", "dist"}, name):
			return fs.SkipDir
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := fs.ReadFile(repository, name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

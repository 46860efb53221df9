package compat

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "add new entries to "+addedFile)

const (
	releasedFile = "testdata/released.txt" // the interface of 0.1.0
	addedFile    = "testdata/added.txt"    // everything added since

	releasedSHA256 = "18d0e58eba4fcf26c7dce38edc1db69209b9e046601c8a9d6602745e0a191d94"
)

// entries is a set of lines of the golden files.
type entries map[string]bool

func (e entries) add(format string, args ...any) { e[fmt.Sprintf(format, args...)] = true }

func (e entries) sorted() []string { return slices.Sorted(maps.Keys(e)) }

// without returns the entries that are not in other, sorted.
func (e entries) without(other entries) []string {
	return slices.DeleteFunc(e.sorted(), func(line string) bool { return other[line] })
}

func TestReleasedListIsUnchanged(t *testing.T) {
	if sum := fmt.Sprintf("%x", sha256.Sum256(readFile(t, releasedFile))); sum != releasedSHA256 {
		t.Errorf("%s was edited (SHA-256 %s). It describes a release, so restore it; new entries belong in %s.", releasedFile, sum, addedFile)
	}
}

//test:tier norace
func TestInterfaceOnlyGrows(t *testing.T) {
	bin, src := build(t), loadSource(t)
	found := entries{}
	findCommands(t, found, bin)
	findVariables(t, found, bin, src)
	findExitCodes(t, found, bin)
	findCodeConstants(found, src)
	findCheckIDs(t, found, src)
	findJSONKeys(t, found, src)
	findRoutes(t, found, bin, src)
	findMetrics(t, found, src)

	recorded, added := readEntries(t, releasedFile), readEntries(t, addedFile)
	maps.Copy(recorded, added)
	if gone := recorded.without(found); len(gone) > 0 {
		t.Errorf("Removed or changed, which breaks existing users:\n%s", strings.Join(gone, "\n"))
	}
	unrecorded := found.without(recorded)
	switch {
	case len(unrecorded) == 0:
	case *update:
		lines := slices.Concat(added.sorted(), unrecorded)
		slices.Sort(lines)
		if err := os.WriteFile(addedFile, []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	default:
		t.Errorf("Not recorded. To support these from now on, run go test ./internal/selftest/compat -update:\n%s", strings.Join(unrecorded, "\n"))
	}
}

func readEntries(t *testing.T, path string) entries {
	t.Helper()
	e := entries{}
	for line := range strings.Lines(string(readFile(t, path))) {
		e[strings.TrimSpace(line)] = true
	}
	return e
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

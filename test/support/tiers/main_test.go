package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// enterModule changes to a new module with one test file for each package, and returns its directory.
func enterModule(t *testing.T, packages map[string]string) string {
	t.Helper()
	files := fstest.MapFS{"go.mod": {Data: []byte("module example\n")}}
	for name, text := range packages {
		files[name+"/a_test.go"] = &fstest.MapFile{Data: []byte("package " + name + "\n" + text)}
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	return dir
}

func TestSelectionsCoverEveryTestOnce(t *testing.T) {
	dir := enterModule(t, map[string]string{
		"labelled": "// Slow.\n//\n//test:tier race extended\nfunc TestA()\n//test:tier race\nfunc TestAB()\n//test:tier nightly\nfunc TestC()",
		"namesake": "func TestA()",
		"other":    "func TestD()",
	})
	for mode, want := range map[string][]string{
		"with":    {"-run", "^(TestA|TestC)$", filepath.Join(dir, "labelled"), filepath.Join(dir, "namesake")},
		"without": {"-skip", "^(TestA|TestC)$", "./..."},
	} {
		got, err := run([]string{mode, "extended,nightly", "./..."})
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %q, %v; want %q", mode, got, err, want)
		}
	}
}

func TestMistakesAreErrors(t *testing.T) {
	for text, want := range map[string]string{
		"//test:tier slow\nfunc TestA()":       `unknown label "slow"`,
		"// test:tier extended\nfunc TestA()":  "directly above a test",
		"//test:tier extended\n\nfunc TestA()": "directly above a test",
		"//test:tier extended\nfunc helper()":  "directly above a test",
		"//test:tier race\nfunc TestA()":       "no test in ./a has the label extended",
	} {
		enterModule(t, map[string]string{"a": text})
		if _, err := run([]string{"with", "extended", "./a"}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

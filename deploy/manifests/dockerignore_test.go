package manifests

import (
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
)

// .dockerignore is an allow list, so a new top-level package breaks docker build until it is added there.
func TestDockerContextHasEverySourceFile(t *testing.T) {
	text, err := os.ReadFile("../../.dockerignore")
	if err != nil {
		t.Fatal(err)
	}
	const format = `{{if and .Module .Module.Main}}{{range .GoFiles}}{{$.ImportPath}}/{{.}} {{end}}{{end}}`
	out, err := exec.Command("go", "-C", "../..", "list", "-deps", "-f", format, "./cmd/outboxd").Output()
	files := strings.Fields(string(out))
	if err != nil || len(files) == 0 {
		t.Fatalf("go list found %d files: %v", len(files), err)
	}
	for _, file := range files {
		file = strings.TrimPrefix(file, "github.com/outboxd/outboxd/")
		top, _, _ := strings.Cut(file, "/")
		if !slices.ContainsFunc(strings.Fields(string(text)), func(rule string) bool {
			allowed, _ := path.Match(rule, "!"+top)
			return allowed && strings.HasPrefix(rule, "!")
		}) {
			t.Errorf(".dockerignore excludes %s", file)
		}
	}
}

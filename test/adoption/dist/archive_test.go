package dist

import (
	"debug/macho"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/selftest/doccheck"
	"github.com/outboxd/outboxd/test/support/harness"
)

func unpackArchive(t *testing.T, arch string) string {
	t.Helper()
	dir := t.TempDir()
	harness.Output(t, "tar", "-xzf", archivePath(t, arch), "-C", dir)
	return dir
}

func TestArchivePublishes(t *testing.T) {
	forEachArchitecture(t, func(t *testing.T, arch string) {
		dir := unpackArchive(t, arch)
		prepareBinary(t, dir+"/outboxd", arch)
		o := harness.NewOutbox(t, "postgres", 1)
		publish(t, o, harness.Command{Binary: dir + "/outboxd", Env: o.Env, Dir: dir})
	})
}

const chart = "deploy/helm/outboxd/Chart.yaml"

func TestArchiveHasAllDocsAndDeploymentFiles(t *testing.T) {
	forEachArchitecture(t, func(t *testing.T, arch string) {
		dir := unpackArchive(t, arch)
		// The excluded files serve only to build and test.
		files := harness.Output(t, "git", "-C", repository, "ls-files", "LICENSE", "README.md", "CHANGELOG.md", "docs", "examples", "deploy",
			":!deploy/go.*", ":!deploy/debian", ":!deploy/image", ":!deploy/manifests", ":!deploy/release", ":!"+chart)
		for name := range strings.SplitSeq(files, "\n") {
			if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || string(got) != read(t, filepath.Join(repository, name)) {
				t.Errorf("%s is missing or differs from the checkout's: %v", name, err)
			}
		}
		if got := read(t, filepath.Join(dir, chart)); !strings.Contains(got, "\nversion: "+version(t)+"\n") {
			t.Errorf("the chart does not have the version %s:\n%s", version(t), got)
		}
	})
}

func TestArchiveHasNoDeadLinks(t *testing.T) {
	t.Parallel()
	dir := unpackArchive(t, runtime.GOARCH)
	archive, pages := os.DirFS(dir), 0
	must(t, fs.WalkDir(archive, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(name) != ".md" {
			return err
		}
		pages++
		for _, problem := range doccheck.BrokenLinks(archive, name, read(t, filepath.Join(dir, name))) {
			t.Errorf("%s: %s", name, problem)
		}
		return nil
	}))
	if pages == 0 {
		t.Error("the archive has no pages")
	}
}

// The tests cannot run these binaries.
func TestMacArchiveHasItsBinaryAndTheSameFiles(t *testing.T) {
	forEachArchitecture(t, func(t *testing.T, arch string) {
		dir := t.TempDir()
		files := harness.Output(t, "tar", "-xvzf", macArchivePath(t, arch), "-C", dir)
		if want := harness.Output(t, "tar", "-tzf", archivePath(t, arch)); files != want {
			t.Errorf("the archive for macOS has\n%s\nand the one for Linux\n%s", files, want)
		}
		binary, err := macho.Open(dir + "/outboxd")
		must(t, err)
		defer binary.Close()
		if binary.Cpu != architectures[arch].macCPU {
			t.Errorf("the binary for %s is built for %v", arch, binary.Cpu)
		}
	})
}

func TestArchiveRendersWithKustomizeAndHelm(t *testing.T) {
	t.Parallel()
	deploy, programs := unpackArchive(t, runtime.GOARCH)+"/deploy", tool(t, "kubernetes")
	for _, command := range [][]string{
		{programs + "/kubectl", "kustomize", deploy + "/kubernetes"},
		{programs + "/helm", "template", "shop", deploy + "/helm/outboxd", "--values", deploy + "/helm/values-example.yaml"},
	} {
		// The empty home directory hides any kubeconfig.
		out := harness.Output(t, "env", append([]string{"-i", "HOME=" + t.TempDir()}, command...)...)
		if !strings.Contains(out, "\nkind: Deployment\n") {
			t.Errorf("%v rendered no Deployment:\n%s", command, out)
		}
	}
}

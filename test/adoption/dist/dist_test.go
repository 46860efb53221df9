// Package dist tests the files that make dist wrote. It unpacks them outside the checkout and installs nothing on the
// machine. Run it with make test-dist. Package platform/deployment runs the units under systemd.
package dist

import (
	"debug/elf"
	"debug/macho"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

const (
	repository = "../../.."
	dist       = repository + "/dist"
)

var architectures = map[string]struct {
	machine  elf.Machine
	macCPU   macho.Cpu
	emulator string
}{
	"amd64": {elf.EM_X86_64, macho.CpuAmd64, "qemu-x86_64"},
	"arm64": {elf.EM_AARCH64, macho.CpuArm64, "qemu-aarch64"},
}

func forEachArchitecture(t *testing.T, test func(t *testing.T, arch string)) {
	t.Parallel()
	for arch := range architectures {
		t.Run(arch, func(t *testing.T) {
			t.Parallel()
			test(t, arch)
		})
	}
}

func version(t *testing.T) string {
	t.Helper()
	data, err := os.ReadFile(dist + "/metadata.json")
	if err != nil {
		t.Fatalf("run make dist first: %v", err)
	}
	var metadata struct{ Version string }
	must(t, json.Unmarshal(data, &metadata))
	return metadata.Version
}

func archivePath(t *testing.T, arch string) string {
	return fmt.Sprintf("%s/outboxd_%s_linux_%s.tar.gz", dist, version(t), arch)
}

func macArchivePath(t *testing.T, arch string) string {
	return fmt.Sprintf("%s/outboxd_%s_darwin_%s_untested.tar.gz", dist, version(t), arch)
}

func packagePath(t *testing.T, arch string) string {
	return fmt.Sprintf("%s/outboxd_%s_%s.deb", dist, version(t), arch)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	return string(data)
}

func write(t *testing.T, path, text string, mode os.FileMode) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, []byte(text), mode))
}

// writeScript leaves the writing to another process. A child of a parallel test could otherwise inherit the open file,
// and running the script would fail with ETXTBSY.
func writeScript(t *testing.T, path, commands string) {
	t.Helper()
	write(t, path+".sh", "#!/bin/sh\n"+commands+"\n", 0o644)
	harness.Output(t, "install", path+".sh", path)
}

func tool(t *testing.T, name string) string {
	t.Helper()
	return harness.Output(t, repository+"/test/support/services/ctl", "tool", name)
}

// prepareBinary checks that a binary is static, is built for arch and reports the version in the file names.
// It replaces a binary of another architecture with a script that runs it in QEMU.
func prepareBinary(t *testing.T, path, arch string) {
	t.Helper()
	file, err := elf.Open(path)
	must(t, err)
	defer file.Close()
	if file.Machine != architectures[arch].machine {
		t.Fatalf("the binary for %s is built for %v", arch, file.Machine)
	}
	if slices.ContainsFunc(file.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP }) {
		t.Error("the binary is linked dynamically")
	}
	if arch != runtime.GOARCH {
		must(t, os.Rename(path, path+".elf"))
		emulator := filepath.Join(tool(t, "qemu"), architectures[arch].emulator)
		writeScript(t, path, `exec '`+emulator+`' "$0.elf" "$@"`)
	}
	var reported struct{ Version, Commit string }
	must(t, json.Unmarshal([]byte(harness.Output(t, path, "version", "--json")), &reported))
	if reported.Version != version(t) {
		t.Errorf("outboxd version reports %s, want %s", reported.Version, version(t))
	}
	if kind := harness.Output(t, "git", "cat-file", "-t", reported.Commit); kind != "commit" {
		t.Errorf("outboxd version reports the commit %s, which is a %s", reported.Commit, kind)
	}
}

// publish starts a connector, commits a row and compares the table with the topics.
func publish(t *testing.T, o *harness.Outbox, c harness.Command) {
	t.Helper()
	p := harness.Start(t, c)
	p.WaitActive(t)
	o.Commit(t, 1)
	if len(o.DB.CommittedEvents(t, harness.Plain.Checker())) == 0 {
		t.Fatal("no row was committed")
	}
	o.Finish(t, p, t.Name(), 0)
}

func TestChecksumsCoverEveryFile(t *testing.T) {
	t.Parallel()
	report := harness.Output(t, "env", "-C", dist, "LC_ALL=C", "sha256sum", "--check", "--strict", "SHA256SUMS")
	for arch := range architectures {
		for _, path := range []string{archivePath(t, arch), macArchivePath(t, arch), packagePath(t, arch)} {
			if !strings.Contains(report, filepath.Base(path)+": OK") {
				t.Errorf("SHA256SUMS lacks %s:\n%s", filepath.Base(path), report)
			}
		}
	}
}

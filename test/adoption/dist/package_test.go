package dist

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

const units = "/usr/lib/systemd/system/"

// dpkg runs dpkg on a scratch root. The package's scripts do nothing there, because DPKG_ROOT is set.
func dpkg(t *testing.T, root string, args ...string) {
	t.Helper()
	harness.Output(t, "env", append([]string{"PATH=" + os.Getenv("PATH") + ":/usr/sbin:/sbin", "dpkg", "--root", root, "--log", root + "/dpkg.log",
		"--force-not-root", "--force-script-chrootless", "--force-architecture", "--path-include", "*"}, args...)...)
}

// installPackage returns a new scratch root with the package installed.
func installPackage(t *testing.T, arch string) string {
	t.Helper()
	root := t.TempDir()
	write(t, root+"/var/lib/dpkg/status", "", 0o644)
	must(t, os.Mkdir(root+"/var/lib/dpkg/updates", 0o755))
	dpkg(t, root, "--install", packagePath(t, arch))
	return root
}

func TestPackagePublishes(t *testing.T) {
	forEachArchitecture(t, func(t *testing.T, arch string) {
		want := "Architecture: " + arch + "\nVersion: " + strings.Replace(version(t), "-", "~", 1)
		if got := harness.Output(t, "dpkg-deb", "--field", packagePath(t, arch), "Architecture", "Version"); got != want {
			t.Errorf("control fields = %q, want %q", got, want)
		}
		root := installPackage(t, arch)
		prepareBinary(t, root+"/usr/bin/outboxd", arch)
		o := harness.NewOutbox(t, "postgres", 1)
		publish(t, o, harness.Command{Binary: root + "/usr/bin/outboxd", Env: o.Env, Dir: root})
	})
}

func TestPackageFiles(t *testing.T) {
	t.Parallel()
	root := installPackage(t, runtime.GOARCH)
	for path, want := range map[string]struct {
		mode fs.FileMode
		text string
	}{
		"/etc/outboxd/outboxd.env":                          {0o600, "OUTBOXD_KAFKA_BROKERS"},
		units + "outboxd.service":                           {0o644, "[Service]"},
		units + "outboxd@.service":                          {0o644, "[Service]"},
		"/usr/share/bash-completion/completions/outboxd":    {0o644, "bash completion"},
		"/usr/share/zsh/vendor-completions/_outboxd":        {0o644, "#compdef outboxd"},
		"/usr/share/fish/vendor_completions.d/outboxd.fish": {0o644, "fish completion"},
		"/usr/share/doc/outboxd/copyright":                  {0o644, "Apache License"},
	} {
		info, err := os.Stat(root + path)
		must(t, err)
		if info.Mode() != want.mode || !strings.Contains(read(t, root+path), want.text) {
			t.Errorf("%s has mode %v; want %v and the text %q", path, info.Mode(), want.mode, want.text)
		}
	}
}

func TestUpgradeAndRemovalKeepSettingsAndState(t *testing.T) {
	t.Parallel()
	root := installPackage(t, runtime.GOARCH)
	kept := []string{
		"/etc/outboxd/outboxd.env", "/etc/outboxd/source-url", "/etc/outboxd/orders/outboxd.env",
		"/var/lib/outboxd/checkpoint", "/var/lib/outboxd-orders/checkpoint",
	}
	for _, path := range kept {
		write(t, root+path, "edited", 0o600)
	}
	requireKept := func(paths []string, args ...string) {
		t.Helper()
		dpkg(t, root, args...)
		for _, path := range paths {
			if got := read(t, root+path); got != "edited" {
				t.Errorf("dpkg %v changed %s to %q", args, path, got)
			}
		}
	}
	requireKept(kept, "--install", packagePath(t, runtime.GOARCH)) // dpkg treats a reinstallation as an upgrade
	requireKept(kept, "--remove", "outboxd")
	if _, err := os.Stat(root + "/usr/bin/outboxd"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the binary survived removal: %v", err)
	}
	requireKept(kept[1:], "--purge", "outboxd") // deletes the one file that the package brought
}

func TestPurgeDisablesThePackagesUnits(t *testing.T) {
	t.Parallel()
	root := installPackage(t, runtime.GOARCH)
	wants := root + "/etc/systemd/system/multi-user.target.wants/"
	must(t, os.MkdirAll(wants, 0o755))
	for link, unit := range map[string]string{
		"outboxd.service":         units + "outboxd.service",
		"outboxd@orders.service":  "/lib/systemd/system/outboxd@.service",
		"outboxd@archive.service": "/etc/systemd/system/outboxd@.service",
	} {
		must(t, os.Symlink(unit, wants+link))
	}
	dpkg(t, root, "--remove", "outboxd")
	if left := strings.Fields(harness.Output(t, "ls", wants)); len(left) != 3 {
		t.Errorf("a removal left the links %q, want all, for a reinstallation", left)
	}
	dpkg(t, root, "--purge", "outboxd")
	if left := harness.Output(t, "ls", wants); left != "outboxd@archive.service" {
		t.Errorf("a purge left the links %q, want only the one to a unit that is not the package's", left)
	}
}

// The scripts run with a fake systemctl as their only program, and a temporary directory as the sign of a running systemd.
func TestPackageScriptsStartNothing(t *testing.T) {
	t.Parallel()
	scripts, programs := t.TempDir(), t.TempDir()
	harness.Output(t, "dpkg-deb", "--control", packagePath(t, runtime.GOARCH), scripts)
	writeScript(t, programs+"/systemctl", `echo "$*"`)
	for _, c := range []struct{ script, action, want string }{
		{"postinst", "configure", "daemon-reload"},
		{"prerm", "upgrade", ""},
		{"postrm", "upgrade", ""},
		{"prerm", "remove", "stop outboxd.service outboxd@*.service"},
		{"postrm", "remove", "daemon-reload"},
	} {
		script := strings.ReplaceAll(read(t, scripts+"/"+c.script), "/run/systemd/system", programs)
		for root, want := range map[string]string{"": c.want, "/scratch": ""} {
			if got := harness.Output(t, "env", "-i", "PATH="+programs, "DPKG_ROOT="+root, "/bin/sh", "-c", script, c.script, c.action); got != want {
				t.Errorf("%s %s with DPKG_ROOT=%s ran systemctl %q, want %q", c.script, c.action, root, got, want)
			}
		}
	}
}

package dist

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// configure writes a connector's settings to dir, with the URL in source-url or in the env file.
func configure(t *testing.T, dir string, env map[string]string, urlFile bool) {
	t.Helper()
	var lines strings.Builder
	for name, value := range env {
		if name == "OUTBOXD_SOURCE_URL" && urlFile {
			write(t, dir+"/source-url", value+"\n", 0o600)
		} else {
			lines.WriteString(name + "=" + value + "\n")
		}
	}
	write(t, dir+"/outboxd.env", lines.String(), 0o600)
}

// shellCommand matches an ExecStart that systemd passes on unchanged: it has no escapes or specifiers, and the colon
// turns off variable substitution.
var shellCommand = regexp.MustCompile(`^:(/bin/sh) (-c) '([^'\\%]*)'$`)

// serviceCommand imitates how systemd starts a unit, with every path under root: the same command line, environment,
// credentials and working directory, but no sandbox or dynamic user.
func serviceCommand(t *testing.T, root, unit, instance string) harness.Command {
	t.Helper()
	settings := map[string]string{}
	name := strings.Replace(filepath.Base(unit), "@", "@"+instance, 1)
	for line := range strings.Lines(strings.NewReplacer("%i", instance, "%n", name, "%t", root+"/run").Replace(read(t, unit))) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok {
			settings[name] = value
		}
	}

	credentials := root + "/run/credentials/" + name
	id, path, _ := strings.Cut(settings["LoadCredential"], ":")
	secret, err := os.ReadFile(root + path)
	if fallback, ok := strings.CutPrefix(settings["SetCredential"], id+":"); ok && errors.Is(err, fs.ErrNotExist) {
		fallback, err = strconv.Unquote(`"` + fallback + `"`)
		secret = []byte(fallback)
	}
	must(t, err)
	write(t, filepath.Join(credentials, id), string(secret), 0o400)

	env := map[string]string{"CREDENTIALS_DIRECTORY": credentials}
	for line := range strings.Lines(settings["Environment"] + "\n" + read(t, root+settings["EnvironmentFile"])) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok && !strings.HasPrefix(name, "#") {
			env[name] = value
		}
	}

	must(t, os.MkdirAll(filepath.Join(root, "var/lib", settings["StateDirectory"]), 0o755))
	command := shellCommand.FindStringSubmatch(settings["ExecStart"])
	if command == nil {
		t.Fatalf("cannot imitate ExecStart=%s", settings["ExecStart"])
	}
	args := append([]string{"PATH=" + root + "/usr/local/bin:" + root + "/usr/bin:/usr/bin:/bin"}, command[1:]...)
	return harness.Command{Binary: "env", Args: args, Env: env, Dir: root + settings["WorkingDirectory"]}
}

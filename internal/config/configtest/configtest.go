// Package configtest builds configurations for unit tests.
package configtest

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/config"
)

// Load returns a configuration with unreachable loopback servers and a checkpoint file in a temporary directory.
// Entries of env (NAME=value) override those settings.
func Load(t *testing.T, env ...string) *config.Config {
	t.Helper()
	c, _ := load(t, env)
	return c
}

func load(t *testing.T, env []string) (*config.Config, []config.Warning) {
	t.Helper()
	c, warnings, err := config.Load(append([]string{
		"OUTBOXD_SOURCE_URL=postgres://relay@127.0.0.1:1/shop", "OUTBOXD_KAFKA_BROKERS=127.0.0.1:1",
		"OUTBOXD_CHECKPOINT=file:" + filepath.Join(t.TempDir(), "checkpoint"),
	}, env...))
	if err != nil {
		t.Fatal(err)
	}
	return c, warnings
}

// printedSetting matches a setting without the punctuation that follows it.
var printedSetting = regexp.MustCompile(`OUTBOXD_\w+=('[^']*'|"[^"]*"|[^\s'"]*[^\s'".,;:` + "`])")

// Pasted returns the settings in a message as NAME=value. It fails the test unless an env file and a shell read each of
// them alike, and they load after env without a warning.
func Pasted(t *testing.T, text string, env ...string) (settings []string) {
	t.Helper()
	for _, line := range printedSetting.FindAllString(text, -1) {
		name, _, _ := strings.Cut(line, "=")
		inFile, _, fileErr := config.ParseEnvFile(strings.NewReader(line))
		inShell, shellErr := exec.CommandContext(t.Context(), "sh", "-c", line+`; printf %s "$`+name+`"`).Output()
		if fileErr != nil || shellErr != nil || inFile[0] != name+"="+string(inShell) {
			t.Fatalf("%s is %q (%v) in an env file, and %q (%v) in a shell", line, inFile, fileErr, inShell, shellErr)
		}
		settings = append(settings, inFile[0])
	}
	_, before := load(t, env)
	if _, after := load(t, slices.Concat(env, settings)); len(after) > len(before) {
		t.Errorf("%q cause warnings: %v", settings, after)
	}
	return settings
}
